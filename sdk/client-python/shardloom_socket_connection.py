"""One WebSocket connection. Only this module imports `websockets`.

It uses the package's asyncio client. The threading client cannot read while a write is blocked, so two large
messages in opposite directions could deadlock it.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Mapping

from shardloom_cluster_pin import ClusterPin, with_cluster
from shardloom_errors import Unavailable
from shardloom_reconnect import TemporaryError, rejection
from shardloom_socket_state import SocketState, SocketUpdate
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidStatus, WebSocketException
from websockets.http11 import Response

#: Maximum size of an incoming message. A reply is at most 64 MiB.
MESSAGE_BYTES_MAX = 65 << 20
#: The close code of a connection that ended without a close frame.
ABNORMAL_CLOSURE = 1006


class _Connection(ClientConnection):
    #: The time at which bytes last arrived, including the node's pings.
    received_at = 0.0

    def data_received(self, data: bytes) -> None:
        self.received_at = time.monotonic()
        super().data_received(data)


class _Handshake(connect):
    def process_redirect(self, exc: Exception) -> Exception | str:
        """Treats a redirect as an error, as calls and feeds do."""
        return exc


async def handshake(
    tcp: socket.socket,
    origin: str,
    target: str,
    headers: Mapping[str, str],
    pin: ClusterPin,
    context: ssl.SSLContext | None,
    silence: float,
    tries: int,
) -> _Connection:
    """Opens a WebSocket on a TCP connection. Raises a TemporaryError or a CallError if that fails."""
    try:
        connection = await _Handshake(
            f"ws{origin.removeprefix('http')}{target}",
            sock=tcp,
            ssl=context,
            additional_headers=with_cluster(headers, pin.id),
            compression=None,
            open_timeout=silence,
            # A node does not answer pings while it applies backpressure, but it keeps sending its own.
            ping_interval=None,
            max_size=MESSAGE_BYTES_MAX,
            create_connection=_Connection,
        )
    except InvalidStatus as error:
        response = error.response
        received = _headers_of(response)
        pin.observe_subscription(origin, response.status_code, received, tries)
        raise rejection(origin, response.status_code, received, bytes(response.body), tries) from None
    except (OSError, WebSocketException) as error:
        detail = f"{origin}: {str(error) or type(error).__name__}"
        cause = Unavailable("no-answer", detail, executed="no", retryable=True, tries=tries)
        raise TemporaryError(cause) from None
    assert isinstance(connection, _Connection) and connection.response
    response = connection.response
    try:
        pin.observe_subscription(origin, response.status_code, _headers_of(response), tries)
    except TemporaryError:
        connection.transport.abort()
        raise
    return connection


def _headers_of(response: Response) -> dict[str, str]:
    return {name.lower(): value for name, value in response.headers.raw_items()}


class Relay:
    """Moves messages between an open connection and the socket's queues."""

    def __init__(self, connection: _Connection, state: SocketState, silence: float) -> None:
        connection.close_timeout = state.timeout
        self._connection = connection
        self._state = state
        self._silence = silence
        self._changed = asyncio.Event()
        self._is_paused = False
        self._abort_reason = ""

    async def run(self) -> tuple[int, str]:
        """Runs until the connection has ended, and returns the close code and reason."""
        loop = asyncio.get_running_loop()
        self._state.connected(lambda: loop.call_soon_threadsafe(self._changed.set))
        tasks = [loop.create_task(task) for task in (self._write(), self._limit_idle(), self._limit_close())]
        try:
            await self._read()
        finally:
            for task in tasks:
                task.cancel()
            self._drop_transport()
            code = int(self._connection.close_code or ABNORMAL_CLOSURE)
            reason = self._connection.close_reason or self._abort_reason
            self._state.disconnected(code, reason)
        return code, reason

    async def _read(self) -> None:
        state = self._state
        while True:
            try:
                data = await self._connection.recv()
            except ConnectionClosed:
                return
            state.deliver(SocketUpdate("message", state.connections, data))
            if state.is_inbox_full:
                self._is_paused = True
                await self._until(lambda: not state.is_inbox_full)
                self._is_paused, self._connection.received_at = False, time.monotonic()

    async def _write(self) -> None:
        state = self._state
        try:
            while True:
                await self._until(lambda: state.is_closing or state.next_outgoing() is not None)
                if (data := state.next_outgoing()) is None:
                    await self._connection.close()
                    return
                await self._connection.send(data)
                state.written()
                # `send` does not yield while the node keeps up, which would starve the reader.
                await asyncio.sleep(0)
        except ConnectionClosed:
            state.stop_writing()

    async def _limit_idle(self) -> None:
        while True:
            idle = 0.0 if self._is_paused else time.monotonic() - self._connection.received_at
            if idle >= self._silence:
                return self._abort(f"no data received for {self._silence:g} s")
            await asyncio.sleep(self._silence - idle)

    async def _limit_close(self) -> None:
        await self._until(lambda: self._state.is_closing)
        await asyncio.sleep(self._state.timeout)
        self._abort("the closing handshake timed out")

    def _abort(self, reason: str) -> None:
        self._abort_reason = reason
        self._drop_transport()

    def _drop_transport(self) -> None:
        # asyncio raises if a transport is aborted after it has flushed its buffer and closed.
        if not self._connection.connection_lost_waiter.done():
            self._connection.transport.abort()

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()
