"""The type objects of PEP 249."""

from __future__ import annotations


class TypeObject:
    """Equals the declared column types in `Cursor.description` that belong to one category."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __eq__(self, other: object) -> bool:
        return _category(other.upper()) == self._name if isinstance(other, str) else other is self

    def __hash__(self) -> int:
        return hash(self._name)

    def __repr__(self) -> str:
        return f"sql.{self._name}"


def _category(declared: str) -> str:
    """Follows SQLite's rules for column affinity, and separates dates from numbers."""
    for category, parts in [
        ("NUMBER", ["INT"]),
        ("STRING", ["CHAR", "CLOB", "TEXT"]),
        ("BINARY", ["BLOB"]),
        ("DATETIME", ["DATE", "TIME"]),
    ]:
        if any(part in declared for part in parts):
            return category
    return "NUMBER"


BINARY = TypeObject("BINARY")
DATETIME = TypeObject("DATETIME")
NUMBER = TypeObject("NUMBER")
STRING = TypeObject("STRING")
#: SQLite declares a rowid as an INTEGER.
ROWID = NUMBER
