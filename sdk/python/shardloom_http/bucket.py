"""The object's state (the shard's, in shard scope), as wasi:keyvalue has it: buckets of values under keys of text."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from componentize_py_types import Err
from shardloom_expiry import Expiry
from shardloom_scan import Page, Scan, read_range
from shardloom_text import bytes_of, json_text
from wit_world.imports import atomics
from wit_world.imports import wasi_keyvalue_store as store

from .error import HttpError


@dataclass(frozen=True)
class BucketRow:
    """A key of a bucket, and its value."""

    key: str
    value: bytes

    def text(self) -> str:
        """Returns the value as text. Raises an HttpError with status 500 if it is not UTF-8."""
        return _text(self.value)

    def json(self) -> Any:
        """Parses the value as JSON."""
        return json.loads(self.text())


class Bucket:
    """A part of the state, by its name; a request is one transaction.

    In shard scope, all keys of a shard share it: put the request's key into the name, or each caller sees the rows of others.

    It is opened when it is first used, so it may be made outside of functions, too: there is no state while the component is
    built. What the host does not do is an HttpError of status 500, with the host's words.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._opened: store.Bucket | None = None

    def get(self, key: str) -> bytes | None:
        """The bytes under a key."""
        with self._open() as bucket:
            return bucket.get(key)

    def get_text(self, key: str) -> str | None:
        """The text under a key."""
        value = self.get(key)
        return None if value is None else _text(value)

    def get_json(self, key: str, default: Any = None) -> Any:
        """The JSON value under a key, or the default where there is nothing."""
        text = self.get_text(key)
        return default if text is None else json.loads(text)

    def set(self, key: str, value: str | bytes, expiry: Expiry | None = None) -> None:
        """Writes text or bytes under a key: for good, or until they expire."""
        with self._open() as bucket:
            if expiry is None:
                bucket.set(key, bytes_of(value))
            else:
                Expiry.write(expiry, self._name, key.encode(), bytes_of(value))

    def set_json(self, key: str, value: Any, expiry: Expiry | None = None) -> None:
        """Writes a value as JSON."""
        self.set(key, json_text(value), expiry)

    def delete(self, key: str) -> None:
        """Removes a key and its value; it is no error where there is none."""
        with self._open() as bucket:
            bucket.delete(key)

    def has(self, key: str) -> bool:
        """Whether there is anything under a key."""
        with self._open() as bucket:
            return bucket.exists(key)

    def keys(self) -> Iterator[str]:
        """All keys, read page by page as they are asked for."""
        cursor = None
        while True:
            with self._open() as bucket:
                page = bucket.list_keys(cursor)
            yield from page.keys
            cursor = page.cursor
            if cursor is None:
                return

    def scan(
        self,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[BucketRow]:
        """Iterates over at most `limit` rows in key order, fetching one page at a time. Works only on Shardloom.

        The keys start with `prefix`, or range from `start` (inclusive) to `end` (exclusive). With `reverse`, the
        scan starts at the last of them.
        """
        rows = Scan.of(prefix, start, end, reverse).rows(limit, self._read_page)
        return (BucketRow(key.decode(), value) for key, value in rows)

    def increment(self, key: str, by: int = 1) -> int:
        """Adds to the number under a key, which is 0 where there is nothing; returns the sum."""
        with self._open() as bucket:
            number = _number(bucket.get(key))
            total = number + by
            if not -(2**63) <= total < 2**63:
                raise HttpError(500, "the sum would overflow 64 bits")
            if number >= 0 and by >= 0:
                return atomics.increment(bucket, key, by)
            # Some hosts add no numbers below zero.
            bucket.set(key, str(total).encode())
            return total

    def _read_page(self, unread: Scan, limit: int) -> Page:
        try:
            return read_range(self._name, unread, limit)
        except Err as error:
            raise HttpError(500, error.value) from None

    @contextmanager
    def _open(self) -> Iterator[store.Bucket]:
        try:
            if self._opened is None:
                self._opened = store.open(self._name)
            yield self._opened
        except Err as refused:
            words = getattr(refused.value, "value", "the state is not accessible")
            raise HttpError(500, words) from None


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise HttpError(500, "the value is not text") from None


def _number(value: bytes | None) -> int:
    """What is kept as a number."""
    if value is None:
        return 0
    if re.fullmatch(rb"[+-]?[0-9]{1,30}", value) and -(2**63) <= int(value) < 2**63:
        return int(value)
    raise HttpError(500, "the stored value is not a decimal integer in the supported range")
