"""Converts headers and bodies to and from the resources of wasi:http 0.2."""

from __future__ import annotations

import re
import weakref
from collections import deque
from collections.abc import AsyncIterable, Callable, Iterator
from contextlib import ExitStack
from typing import Any

from componentize_py_types import Err
from shardloom_text import bytes_of
from wit_world.imports import streams, types

from .body import Headers
from .waiting import Wait

#: Maximum bytes per read, which bounds the memory of one chunk.
READ_BYTES = 1 << 16

Chunks = Iterator[str | bytes] | AsyncIterable[str | bytes]


def headers_of(message: types.IncomingRequest | types.IncomingResponse) -> Headers:
    """Returns the headers with lowercase names."""
    with message.headers() as fields:
        return [(name.lower(), _decode(value)) for name, value in fields.entries()]


def fields_of(headers: Headers, owner: str) -> types.Fields:
    """Converts headers for the host. `owner` names the message in errors."""
    pairs = [(name, _header_value(name, value)) for name, value in headers]
    try:
        return types.Fields.from_list(pairs)
    except Err as error:
        cause = type(error.value).__name__
        name = next((f" ({pair[0]})" for pair in pairs if not _is_accepted(pair)), "")
        raise ValueError(f"a header of {owner} was rejected: {cause}{name}") from None


def _header_value(name: str, value: object) -> bytes:
    if isinstance(value, bytes):
        return value
    if not isinstance(value, (str, int, float)):
        raise TypeError(f"the header {name} must be a string or a number, got {type(value).__name__}")
    return str(value).encode()


def _is_accepted(header: tuple[str, bytes]) -> bool:
    try:
        with types.Fields.from_list([header]):
            return True
    except Err:
        return False


class Parts(Iterator[bytes]):
    """The chunks of an incoming body. If the body is interrupted, raises the result of `to_exception`."""

    def __init__(
        self,
        message: types.IncomingRequest | types.IncomingResponse,
        to_exception: Callable[[types.ErrorCode], Exception],
        on_release: Callable[[], None] | None = None,
    ) -> None:
        self._message = message
        self._to_exception = to_exception
        self._stream: streams.InputStream | None = None
        self._prefetched: deque[bytes] = deque()
        self._has_ended = False
        self._is_closed = False
        self._waiting_tasks = 0
        # Dropping a resource before its children traps, and the garbage collector keeps no order.
        self._resources = ExitStack()
        if on_release:
            self._resources.callback(on_release)
        self._resources.enter_context(message)
        self._release = weakref.finalize(self, self._resources.close)

    def __next__(self) -> bytes:
        if self._prefetched:
            return self._prefetched.popleft()
        while not self._has_ended:
            if chunk := self._use(lambda stream: stream.blocking_read(READ_BYTES)):
                return bytes(chunk)
        raise StopIteration

    async def read(self, wait: Wait) -> bytes:
        """Returns the next chunk, or no bytes at the end."""
        if self._prefetched:
            return self._prefetched.popleft()
        while not self._has_ended:
            # Waiting first lets other tasks run between the chunks of a fast stream.
            await self._wait_for_data(wait)
            if not self._has_ended and (chunk := self._use(lambda stream: stream.read(READ_BYTES))):
                return bytes(chunk)
        return b""

    def subscribe(self) -> Any:
        """Returns a pollable that is ready when `prefetch` can make progress."""
        return self._open().subscribe()

    def prefetch(self) -> bool:
        """Buffers a chunk if one has arrived. Returns false at the end, but leaves the connection open."""
        chunk = self._attempt(lambda stream: stream.read(READ_BYTES))
        if chunk:
            self._prefetched.append(bytes(chunk))
        return chunk is not None

    async def splice(self, output: streams.OutputStream, wait: Wait, wait_for_capacity: Wait) -> None:
        """Forwards the rest in the host, without copying it into the component's memory."""
        while self._prefetched:
            if not await _write_chunk(output, self._prefetched.popleft(), wait_for_capacity):
                return
        while not self._has_ended:
            # `blocking_splice` would wait for a flush, during which no task runs and no timeout applies.
            await self._wait_for_data(wait)
            with output.subscribe() as pollable:
                await wait_for_capacity(pollable)
            if not self._has_ended:
                self._use(lambda stream: output.splice(stream, READ_BYTES))

    async def _wait_for_data(self, wait: Wait) -> None:
        self._waiting_tasks += 1
        try:
            with self.subscribe() as pollable:
                await wait(pollable)
        finally:
            self._waiting_tasks -= 1
            if self._is_closed or self._has_ended:
                self._release_if_idle()

    def close(self) -> None:
        self._is_closed = True
        self._prefetched.clear()
        self._release_if_idle()

    def _release_if_idle(self) -> None:
        if self._waiting_tasks == 0:
            self._release()

    def _open(self) -> streams.InputStream:
        if self._is_closed:
            raise ValueError("the body is closed")
        if self._stream is None:
            body = self._resources.enter_context(self._message.consume())
            self._stream = self._resources.enter_context(body.stream())
        return self._stream

    def _use(self, operation: Callable[[streams.InputStream], Any]) -> Any:
        result = self._attempt(operation)
        if result is None:
            self._has_ended = True
            self._release_if_idle()
        return result

    def _attempt(self, operation: Callable[[streams.InputStream], Any]) -> Any:
        """Returns None at the end of the stream."""
        stream = self._open()
        try:
            return operation(stream)
        except Err as error:
            break_cycle(error)
            if isinstance(error.value, streams.StreamError_Closed):
                return None
            code = _error_code(error.value)
        self.close()
        raise self._to_exception(code)


async def write(
    body: types.OutgoingBody, first: bytes, rest: Chunks | None, wait: Wait, wait_for_capacity: Wait
) -> None:
    """Sends each chunk as soon as it is available, until the body ends or the peer stops reading."""
    with body.write() as stream:
        if await _write_chunk(stream, first, wait_for_capacity) and rest is not None:
            if isinstance(rest, Parts):
                await rest.splice(stream, wait, wait_for_capacity)
            else:
                await _write_chunks(stream, rest, wait_for_capacity)
    types.OutgoingBody.finish(body, None)


def break_cycle(error: Err[Any]) -> None:
    """Drops the traceback of an error from the bindings, which keep the error in a local variable.

    The cycle would keep the frames of all callers, and the bodies in them, until the cycle collector runs.
    """
    error.with_traceback(None)


def error_name(code: types.ErrorCode) -> str:
    """Returns the WIT name, such as `HTTP-request-denied` for `ErrorCode_HttpRequestDenied`."""
    words = re.findall("[A-Z][a-z]*", type(code).__name__.removeprefix("ErrorCode_"))
    acronyms = ("Dns", "Http", "Ip", "Tls", "Uri")
    return "-".join(word.upper() if word in acronyms else word.lower() for word in words)


def _error_code(failure: streams.StreamError_LastOperationFailed) -> types.ErrorCode:
    error = failure.value
    # The debug string may continue with the host's backtrace.
    return types.http_error_code(error) or types.ErrorCode_InternalError(
        error.to_debug_string().partition("\n")[0]
    )


def _decode(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")


async def _write_chunks(stream: streams.OutputStream, chunks: Chunks, wait: Wait) -> None:
    if isinstance(chunks, Iterator):
        for chunk in chunks:
            if not await _write_chunk(stream, bytes_of(chunk), wait):
                return
    else:
        async for chunk in chunks:
            if not await _write_chunk(stream, bytes_of(chunk), wait):
                return


async def _write_chunk(stream: streams.OutputStream, chunk: bytes, wait: Wait) -> bool:
    """Returns false if the peer has stopped reading. Does not flush, because flushes are slow."""
    rest = memoryview(chunk)
    try:
        while rest:
            capacity = stream.check_write()
            if capacity == 0:
                with stream.subscribe() as pollable:
                    await wait(pollable)
                continue
            stream.write(bytes(rest[:capacity]))
            rest = rest[capacity:]
    except Err as error:
        break_cycle(error)
        return False
    return True
