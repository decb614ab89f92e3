"""Classifies SQL text. SQLite does the parsing; this module reads only keywords and parameter names."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator
from itertools import pairwise
from typing import Literal

#: `setting` is a statement that must not start a transaction. `other` is any other write, such as DDL.
Kind = Literal["read", "dml", "begin", "savepoint", "end", "setting", "script", "other"]

_KINDS: dict[str, Kind] = {
    **dict.fromkeys(["", "SELECT", "VALUES", "EXPLAIN"], "read"),
    **dict.fromkeys(["INSERT", "UPDATE", "DELETE", "REPLACE"], "dml"),
    **dict.fromkeys(["COMMIT", "END", "ROLLBACK", "RELEASE"], "end"),
    **dict.fromkeys(["PRAGMA", "VACUUM", "ATTACH", "DETACH"], "setting"),
    "BEGIN": "begin",
    "SAVEPOINT": "savepoint",
}

#: Matches whitespace or a comment, or else a token in group 1. A name can have any non-ASCII character.
_TOKEN = re.compile(
    r"""[ \t\n\f\r\ufeff]+ | --[^\n]* | /\*.*?(?:\*/|\Z)
    | ( '[^']*'? | "[^"]*"? | `[^`]*`? | \[[^\]]*\]? | [:@]?(?:[\w$]|[^\0-\x7f])+ | . )""",
    re.DOTALL | re.VERBOSE,
)


def check_text(text: str) -> None:
    """Rejects text that cannot be passed to SQLite."""
    if not isinstance(text, str):
        raise TypeError(f"an SQL statement must be a str, got {type(text).__name__}")
    if "\0" in text:
        raise sqlite3.ProgrammingError(
            "the statement contains a null character: pass the text as a parameter"
        )
    if not text.isascii():
        text.encode()


def classify(text: str) -> Kind:
    """Returns the kind of a single statement. Raises ProgrammingError if there are several."""
    check_text(text)
    if ";" in text:
        _check_single(text)
    tokens = _tokens(text)
    keyword = next((token for token in tokens if token != ";"), "").upper()
    if keyword == "WITH":
        return _kind_after_with(tokens)
    if keyword == "PRAGMA" and "=" not in tokens:
        return "read"
    return _KINDS.get(keyword, "other")


def parameter_names(text: str) -> list[str]:
    """Returns each named parameter once, with its prefix. A positional parameter is `?`."""
    is_parameter = (token for token in _tokens(text) if token == "?" or (token[0] in ":@$" and token[1:]))
    return list(dict.fromkeys(is_parameter))


def called_functions(text: str) -> set[str]:
    """Returns the names that precede a parenthesis, in lower case."""
    return {name.lower() for name, following in pairwise(_tokens(text)) if following == "("}


def _tokens(text: str) -> Iterator[str]:
    return (match[1] for match in _TOKEN.finditer(text) if match[1])


def _check_single(text: str) -> None:
    has_started = has_ended = False
    for match in _TOKEN.finditer(text):
        if match[1] == ";":
            # The body of a trigger has semicolons of its own.
            has_ended = has_ended or (has_started and sqlite3.complete_statement(text[: match.end()]))
        elif match[1] and has_ended:
            raise sqlite3.ProgrammingError("You can only execute one statement at a time: use executescript")
        elif match[1]:
            has_started = True


def _kind_after_with(tokens: Iterator[str]) -> Kind:
    """Finds the main statement, which follows the closing parenthesis of the last table expression."""
    depth = 0
    for token, following in pairwise(tokens):
        depth += (token == "(") - (token == ")")
        if token == ")" and depth == 0 and following.upper() not in (",", "AS"):
            return _KINDS.get(following.upper(), "other")
    return "other"
