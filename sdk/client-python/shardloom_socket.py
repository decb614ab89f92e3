"""A WebSocket that reconnects through the cluster's nodes.

The protocol has no acknowledgements, so a message that was sent on a broken connection may or may not have
been processed. It is never resent. The connection's `close` update reports it instead.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from shardloom_cluster_pin import ClusterPin
from shardloom_errors import CallError, Unavailable, typed
from shardloom_reconnect import HEALTHY_S, Backoff, TemporaryError, authorized, node_offset
from shardloom_socket_state import SocketState, SocketUpdate
from shardloom_token import TokenSource

#: Default size of the queue of unread messages: twice the largest message that a workload can allow.
BUFFER_BYTES = 16 << 20

#: The error codes of the close codes after which reconnecting with the same token would not help.
_PERMANENT_CLOSES = {
    1002: "bad-request",
    1007: "bad-request",
    1008: "rejected",
    1009: "too-large",
    3000: "unauthenticated",
}
#: Sockets to close at exit, so that their queued messages are written.
_OPEN_SOCKETS: weakref.WeakSet[SocketState] = weakref.WeakSet()


@dataclass(frozen=True)
class SocketRequest:
    #: The URL and TLS context of each node, in the order in which to try them.
    nodes: Sequence[tuple[str, ssl.SSLContext | None]]
    target: str
    tokens: TokenSource
    pin: ClusterPin
    connect_timeout: float
    silence: float
    on_break: Callable[[Any], object] | None


class Socket:
    """A WebSocket that connects and reconnects on its own thread. Any thread may send, receive or close."""

    def __init__(self, request: SocketRequest, buffer_bytes: int, timeout: float) -> None:
        if buffer_bytes <= 0:
            raise ValueError("buffer_bytes must be positive")
        self._state = SocketState(buffer_bytes, timeout)
        reconnector = _Reconnector(request, self._state)
        _OPEN_SOCKETS.add(self._state)
        # The thread has no reference to this object, so dropping it closes the socket.
        weakref.finalize(self, self._state.start_closing)
        threading.Thread(target=reconnector.run, name="shardloom-socket", daemon=True).start()

    def send(self, data: str | bytes | bytearray | memoryview) -> int:
        """Sends a text or binary message once, and returns the number of the connection that took it.

        Waits while there is no connection or its buffer is full. If this raises, the message was not sent.
        """
        if isinstance(data, str):
            # Rejects lone surrogates here, where the caller sees the error.
            data.encode()
            return self._state.send(data)
        return self._state.send(data if isinstance(data, bytes) else memoryview(data).tobytes())

    def receive(self, timeout: float | None = None) -> SocketUpdate | None:
        """Returns the next update, or None once the socket is closed. Raises TimeoutError after `timeout`."""
        return self._state.receive(timeout)

    def close(self) -> None:
        """Writes the queued messages, closes the connection and ends the loop that reads the socket.

        Raises InDoubt if messages may have been lost and the application has not read that `close` update.
        Raises the error of a failed message if the application has not read it.
        """
        self._state.close()

    def __iter__(self) -> Socket:
        return self

    def __next__(self) -> SocketUpdate:
        if (update := self.receive()) is None:
            raise StopIteration
        return update

    def __enter__(self) -> Socket:
        return self

    def __exit__(self, exception_type: object, *_: object) -> None:
        try:
            self.close()
        except CallError:
            # Do not replace the exception that ended the block.
            if exception_type is None:
                raise


class _Reconnector:
    """The loop over connections."""

    def __init__(self, request: SocketRequest, state: SocketState) -> None:
        try:
            import shardloom_socket_connection
        except ImportError as error:
            remedy = "install the client with its extra, as shardloom-client[websockets]"
            raise ImportError(f"WebSockets need the package `websockets`: {remedy}") from error
        self._connections = shardloom_socket_connection
        self._request = request
        self._state = state
        self._backoff = Backoff()
        self._tries = 0

    def run(self) -> None:
        try:
            while not self._state.is_closing:
                self._tries += 1
                try:
                    self._attempt()
                except TemporaryError as temporary:
                    self._state.last_break = temporary.error
                    if self._request.on_break and not self._state.is_closing:
                        self._request.on_break(temporary.error)
                    self._state.wait_to_reconnect(self._backoff.next(temporary.retry_after_s))
        except BaseException as error:
            self._state.fail(error)

    def _attempt(self) -> None:
        """Runs one connection. Always raises: a TemporaryError, or the error that ends the socket."""
        request = self._request
        url, context = request.nodes[node_offset(request.tokens, self._tries) % len(request.nodes)]
        try:
            with authorized(request.tokens, self._tries) as headers, self._open_tcp(url) as tcp:
                asyncio.run(self._serve(tcp, url, context, headers))
        except CallError as error:
            # If the handler now fails or accepts no subscriptions, a rollback may fix that.
            may_be_bad_deploy = error.status is not None and (
                error.status >= 500 or (error.status in (400, 404, 405) and error.code != "unknown-workload")
            )
            if self._state.connections and may_be_bad_deploy:
                raise TemporaryError(error) from None
            raise

    def _open_tcp(self, url: str) -> socket.socket:
        parts = urlsplit(url)
        port = parts.port or (443 if parts.scheme == "https" else 80)
        try:
            return socket.create_connection((parts.hostname, port), self._request.connect_timeout)
        except OSError as cause:
            error = Unavailable(
                "unreachable", f"{url}: {cause}", executed="no", retryable=True, tries=self._tries
            )
            raise TemporaryError(error) from None

    async def _serve(
        self, tcp: socket.socket, url: str, context: ssl.SSLContext | None, headers: Mapping[str, str]
    ) -> None:
        request, tries = self._request, self._tries
        connection = await self._connections.handshake(
            tcp, url, request.target, headers, request.pin, context, request.silence, tries
        )
        request.tokens.accepted()
        opened_at = time.monotonic()
        code, reason = await self._connections.Relay(connection, self._state, request.silence).run()
        if time.monotonic() - opened_at >= HEALTHY_S:
            self._backoff.reset()
        detail = f"{url}: closed with code {code}{reason and f': {reason}'}"
        if code in _PERMANENT_CLOSES:
            raise typed(CallError(_PERMANENT_CLOSES[code], reason or detail, executed="no"), False, tries)
        raise TemporaryError(Unavailable("no-answer", detail, executed="no", retryable=True, tries=tries))


@atexit.register
def _close_open_sockets() -> None:
    with contextlib.ExitStack() as stack:
        for state in list(_OPEN_SOCKETS):
            state.start_closing()
            stack.callback(state.close)
