"""An object's WebSockets."""

from __future__ import annotations

import builtins
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import parse_qsl

from componentize_py_types import Err
from shardloom_sender import PARAMS_HEADER
from wit_world.imports import feed
from wit_world.imports import sockets as host

from ..failure import Failed, Invalid
from .codec import check_keys, decode, encode
from .context import Context

#: The header that names the hook which a call runs.
HOOK_HEADER = "shardloom-socket"
#: Sockets per request to the host, which is its maximum.
PAGE_SOCKETS = 1000


class Socket:
    """A WebSocket. Frames, closes and `data` commit with the call. A closed socket ignores them."""

    def __init__(self, context: Context, id: str, last_attachment: bytes = b"") -> None:
        self.id = id
        self._context = context
        #: Used once the socket is closed, as it is in `on_close`.
        self._last_attachment = last_attachment

    def send(self, data: object) -> None:
        """Sends a string as a text frame, bytes as a binary frame, and any other value as JSON text."""
        self._context.check_write("socket.send")
        _run(host.send, self.id, frame_of(data))

    def close(self, code: int = 1000, reason: str = "") -> None:
        """Closes the socket after the frames that were sent before."""
        self._context.check_write("socket.close")
        if not 0 <= code <= 0xFFFF:
            raise ValueError(f"{code} is not a WebSocket close code")
        _run(host.close, self.id, code, reason)

    @property
    def data(self) -> Any:
        """A JSON value that is stored with the socket, initially None. Changes to it are stored too."""
        self._context.check_read("socket.data")
        if self.id not in self._context.socket_data:
            attachment = host.attachment(self.id)
            self._cache((self._last_attachment if attachment is None else attachment) or b"null")
        return self._context.socket_data[self.id][0]

    @data.setter
    def data(self, value: object) -> None:
        self._context.check_write("socket.data")
        attachment = _encode_data(value)
        _run(host.attach, self.id, attachment)
        self._cache(attachment)

    def _cache(self, attachment: bytes) -> None:
        self._context.socket_data[self.id] = decode(attachment), attachment

    @property
    def params(self) -> dict[str, str]:
        """The URL parameters of the opening request.

        Available in this socket's `on_connect` and `on_message`.
        """
        request = self._context.current("socket.params")
        if request.socket != self.id or request.header(HOOK_HEADER) == "close":
            raise RuntimeError(
                "socket.params is available only in its on_connect and on_message: copy it to socket.data"
            )
        return dict(reversed(parse_qsl(request.header(PARAMS_HEADER) or "", keep_blank_values=True)))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Socket) and other.id == self.id

    def __hash__(self) -> int:
        return hash(self.id)

    def __repr__(self) -> str:
        return f"Socket({self.id!r})"


class Sockets:
    """The open sockets of an object."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def list(self) -> builtins.list[Socket]:
        self._context.check_read("sockets.list")
        sockets: builtins.list[Socket] = []
        while page := host.list(sockets[-1].id if sockets else None, PAGE_SOCKETS):
            sockets += (Socket(self._context, socket.id) for socket in page)
        return sockets

    def get(self, id: str) -> Socket | None:
        self._context.check_read("sockets.get")
        return None if host.attachment(id) is None else Socket(self._context, id)

    def broadcast(self, data: object, *, exclude: Socket | str | Iterable[Socket | str] = ()) -> None:
        """Sends a frame to every socket, including the sender, except the sockets or IDs in `exclude`."""
        self._context.check_write("sockets.broadcast")
        excluded = [exclude] if isinstance(exclude, (Socket, str)) else exclude
        _run(
            host.broadcast, frame_of(data), [each if isinstance(each, str) else each.id for each in excluded]
        )


def frame_of(data: object) -> Any:
    if isinstance(data, str):
        return host.Frame_Text(data)
    if isinstance(data, (bytes, bytearray, memoryview)):
        return host.Frame_Binary(bytes(data))
    return host.Frame_Text(encode(data, "a frame").decode())


def store_socket_data(context: Context) -> None:
    """Stores changes such as `socket.data["count"] += 1`."""
    while context.socket_data:
        id, (value, stored) = context.socket_data.popitem()
        if value != decode(stored):
            context.check_write("socket.data")
            _run(host.attach, id, _encode_data(value))


def _encode_data(value: object) -> bytes:
    data = encode(value, "socket.data")
    check_keys(value, data, "socket.data")
    return data


def _run(operation: Callable[..., None], *arguments: object) -> None:
    try:
        operation(*arguments)
    except Err as error:
        failure = Invalid if isinstance(error.value, feed.FeedError_TooLarge) else Failed
        raise failure(error.value.value) from None
