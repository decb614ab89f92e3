"""The client's end of a WebSocket in a test."""

from __future__ import annotations

from collections.abc import Callable

from shardloom_testing_imports import Reply
from shardloom_testing_pipe import pipe, text

NORMAL_CLOSURE = 1000
#: The close codes for a hook that rejects a message, and for one that fails.
POLICY_VIOLATION = 1008
INTERNAL_ERROR = 1011


class ClientSocket:
    """Returned by `world.connect`."""

    def __init__(
        self, id: str, on_message: Callable[[ClientSocket, str | bytes], None], on_close: Callable[[], None]
    ) -> None:
        self.id = id
        #: None while the socket is open.
        self.close_code: int | None = None
        self.close_reason = ""
        self._on_message = on_message
        self._on_close = on_close
        self._received: list[str | bytes] = []

    def send(self, data: str | bytes) -> None:
        """Runs `on_message`.

        If that raises an exception, the socket closes and the test gets the exception.
        """
        if self.close_code is not None:
            raise AssertionError(f"the socket was closed with code {self.close_code}: {self.close_reason}")
        self._on_message(self, data)

    def received(self) -> list[str | bytes]:
        """Returns the messages that have arrived since the last `received`."""
        received, self._received = self._received, []
        return received

    def close(self, code: int = NORMAL_CLOSURE, reason: str = "") -> None:
        """Runs `on_close`, unless the socket is already closed."""
        if self.close_code is None:
            self.close_code, self.close_reason = code, reason
            self._on_close()

    def _accept(self, reply: Reply) -> None:
        kind = dict(reply.headers).get("shardloom-frame")
        if kind is not None:
            self._received.append(reply.body if kind == "binary" else reply.body.decode())

    def _update(self) -> None:
        """Reads the committed frames."""
        for kind, data in pipe.rows(2, "frames", self.id):
            if kind == b"close":
                code, _, reason = text(data).partition(" ")
                self.close(int(code), reason)
            elif self.close_code is None:
                self._received.append((data or b"") if kind == b"binary" else text(data))
