"""The object's state (the shard's, in shard scope): bytes under bytes, ordered by key. Text stands for its UTF-8.

A call is one transaction. A write over a bound raises Invalid; one for which the shard has no room raises Failed.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from componentize_py_types import Err
from shardloom_expiry import Expiry
from shardloom_scan import Page, Scan, read_range
from shardloom_text import bytes_of, json_text
from wit_world.imports import shardloom_shard_store as store

from .failure import Failed, Invalid


@dataclass(frozen=True)
class Row:
    """One key with its value."""

    key: bytes
    value: bytes

    def key_text(self) -> str:
        """The key as text; raises Failed where it is none."""
        return _text(self.key, "a row key")

    def text(self) -> str:
        """The value as text; raises Failed where it is none."""
        return _text(self.value, "a row value")

    def json(self) -> Any:
        """The value as the JSON value that it is."""
        return json.loads(self.text())


def get(key: str | bytes) -> bytes | None:
    """The bytes under a key."""
    return store.get(bytes_of(key))


def get_text(key: str | bytes) -> str | None:
    """The text under a key; raises Failed where it is none."""
    value = get(key)
    return None if value is None else _text(value, "the value")


def get_json(key: str | bytes, default: Any = None) -> Any:
    """The JSON value under a key, or the default where there is nothing."""
    text = get_text(key)
    return default if text is None else json.loads(text)


def set(key: str | bytes, value: str | bytes, expiry: Expiry | None = None) -> None:
    """Writes text or bytes under a key: for good, or until they expire."""
    with _written():
        if expiry is None:
            store.set(bytes_of(key), bytes_of(value))
        else:
            Expiry.write(expiry, None, bytes_of(key), bytes_of(value))


def set_json(key: str | bytes, value: Any, expiry: Expiry | None = None) -> None:
    """Writes a value as JSON."""
    set(key, json_text(value), expiry)


def delete(key: str | bytes) -> None:
    """Removes a key and its value; it is no error where there is none."""
    with _written():
        store.delete(bytes_of(key))


def scan(
    *,
    prefix: str | bytes | None = None,
    start: str | bytes | None = None,
    end: str | bytes | None = None,
    limit: int | None = None,
    reverse: bool = False,
) -> Iterator[Row]:
    """Iterates over at most `limit` rows in key order, fetching one page at a time.

    The keys start with `prefix`, or range from `start` (inclusive) to `end` (exclusive). With `reverse`, the scan
    starts at the last of them.
    """
    return (Row(key, value) for key, value in Scan.of(prefix, start, end, reverse).rows(limit, _read_page))


def _read_page(unread: Scan, limit: int) -> Page:
    return read_range(None, unread, limit)


def _text(value: bytes, what: str) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise Failed(f"{what} is not text") from None


@contextmanager
def _written() -> Iterator[None]:
    """Turns a write that was not taken into the refusal that the caller should hear."""
    try:
        yield
    except Err as refused:
        match refused.value:
            case store.StoreError_TooLarge(words):
                raise Invalid(words) from None
            case store.StoreError_QuotaExceeded():
                raise Failed("this shard has no room for more keys") from None
            case store.StoreError_Closed():
                raise Failed("cannot write after the reply has started") from None
            case _:
                raise
