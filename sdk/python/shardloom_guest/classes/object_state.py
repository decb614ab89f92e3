"""An object's durable state."""

from __future__ import annotations

import builtins
import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .. import expiry, state
from .codec import check_keys, decode, encode
from .context import Context
from .duration import Duration, duration_s
from .schema import converter, read_json

T = TypeVar("T")
Scalar = TypeVar("Scalar", bool, int, float, str)


class State:
    """JSON values or bytes under string keys, in key order. Changes commit with the call."""

    _context: Context

    def __init__(self, context: Context) -> None:
        vars(self)["_context"] = context

    # A type checker would allow any attribute if it saw this method.
    if not TYPE_CHECKING:

        def __setattr__(self, name, value):
            raise TypeError(
                f'self.state.{name} = ... would not be stored: write self.state.set("{name}", value)'
            )

    @overload
    def get(self, key: str, default: None = None, *, type: builtins.type[T]) -> T | None: ...
    @overload
    def get(self, key: str, default: T, *, type: builtins.type[T]) -> T: ...
    @overload
    def get(self, key: str, default: Scalar) -> Scalar: ...
    @overload
    def get(self, key: str, default: Any = None) -> Any: ...
    def get(self, key: str, default: Any = None, *, type: Any = Any) -> Any:
        """Returns a copy of a JSON value, or `default`.

        `type` validates and converts it, like an argument.
        """
        data = self.get_bytes(key)
        if type is Any and dataclasses.is_dataclass(default):
            type = default.__class__
        if type is not Any:
            self._context.typed_keys.add(key)
        subject, copies = f"the stored value {key!r}", self._context.copies
        value = default if data is None else read_json(data, converter(type), subject)
        if copies is None or not (isinstance(value, (dict, list, set)) or dataclasses.is_dataclass(value)):
            return value
        if data is not None:
            copies.append((key, value, lambda: read_json(data, converter(type), subject)))
        else:
            # A default need not be JSON.
            with suppress(TypeError):
                original = encode(default, subject)
                copies.append((key, value, lambda: decode(original)))
        return value

    def get_bytes(self, key: str) -> bytes | None:
        self._context.check_read("state.get")
        if not isinstance(key, str):
            raise TypeError(f"a state key must be a string, got {type(key).__name__}")
        return state.get(key)

    def __contains__(self, key: str) -> bool:
        return self.get_bytes(key) is not None

    def set(self, key: str, value: object, *, ttl: Duration | None = None, type: Any = Any) -> None:
        """Stores a value as JSON. With `ttl`, it expires after that time.

        A dict whose keys are not strings needs a `type`, here or in the `get` that has read it.
        """
        subject = f"the value for {key!r}"
        if isinstance(value, (bytes, bytearray)):
            raise TypeError(f"{subject} is not JSON: use state.set_bytes for bytes")
        data = encode(value, subject)
        if type is not Any:
            read_json(data, converter(type), subject)
        elif not (isinstance(key, str) and key in self._context.typed_keys):
            check_keys(value, data, subject, ", or pass `type=dict[int, ...]` to state.set and state.get")
        self.set_bytes(key, data, ttl=ttl)

    def set_bytes(self, key: str, value: bytes, *, ttl: Duration | None = None) -> None:
        self._context.check_write("state.set")
        expires = None if ttl is None else expiry.after(duration_s(ttl, "ttl"))
        state.set(self._context.check_name(key, "a state key"), value, expires)

    def delete(self, key: str) -> None:
        self._context.check_write("state.delete")
        state.delete(self._context.check_name(key, "a state key"))

    @overload
    def items(
        self,
        prefix: str = "",
        *,
        start: str = "",
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[tuple[str, Any]]: ...
    @overload
    def items(
        self,
        prefix: str = "",
        *,
        start: str = "",
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
        type: builtins.type[T],
    ) -> Iterator[tuple[str, T]]: ...
    def items(
        self,
        prefix: str = "",
        *,
        start: str = "",
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
        type: Any = Any,
    ) -> Iterator[tuple[str, Any]]:
        """Iterates over the keys that have `prefix`, from `start` and before `end`, with their JSON values.

        With `reverse`, it starts at the last of them. With `type=bytes`, the values are not parsed.
        """
        rows = islice(self._rows(prefix, start, end, limit, reverse), limit)
        if type is bytes:
            return rows
        convert = converter(type)
        return ((key, read_json(data, convert, f"the stored value {key!r}")) for key, data in rows)

    def keys(
        self,
        prefix: str = "",
        *,
        start: str = "",
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[str]:
        """Like `items`, without the values."""
        rows = self.items(prefix, start=start, end=end, limit=limit, reverse=reverse, type=bytes)
        return (key for key, _ in rows)

    def _rows(
        self, prefix: str, start: str, end: str | None, limit: int | None, reverse: bool
    ) -> Iterator[tuple[str, bytes]]:
        # No UTF-8 text contains the byte 0xff.
        first, stop = max(prefix, start).encode(), prefix.encode() + b"\xff"
        if end is not None:
            stop = min(stop, end.encode())
        reserved = (self._context.reserved_prefix or "").encode()
        ranges = [(first, stop)]
        if reserved:
            ranges = [(first, min(stop, reserved)), (max(first, reserved + b"\xff"), stop)]
        for low, high in reversed(ranges) if reverse else ranges:
            rows = state.scan(start=low, end=high, limit=limit, reverse=reverse)
            while low < high:
                self._context.check_read("state.items")
                row = next(rows, None)
                if row is None:
                    break
                yield row.key_text(), row.value
