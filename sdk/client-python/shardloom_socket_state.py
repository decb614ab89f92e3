"""The bounded queues and the status that the application's threads share with a WebSocket's own thread."""

from __future__ import annotations

import json
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from shardloom_errors import BadCall, CallError, InDoubt, Unavailable, typed
from shardloom_process import ProcessGuard

#: Bytes charged for each queued item in addition to its data, so that empty messages are bounded too.
ITEM_BYTES = 128
#: `send` waits while the connection has this many unwritten bytes. It is enough to keep a fast link busy.
WRITE_BYTES_MAX = 1 << 20
NORMAL_CLOSURE = 1000


@dataclass(frozen=True)
class SocketUpdate:
    """An item that a socket yields: the start of a connection, a message, or the end of a connection."""

    kind: Literal["open", "message", "close"]
    #: The number of the connection, starting at 1.
    connection: int
    #: For `message`: a string for a text message, and bytes for a binary one.
    data: str | bytes = ""
    #: For `close`: the close code and reason.
    code: int | None = None
    reason: str = ""
    #: For `close`: the number of messages sent on the connection. The last ones may not have been processed.
    sent: int = 0


def _parse_error_reply(data: str | bytes) -> CallError | None:
    """Returns the error if a message is a node's report that an earlier message failed."""
    if not isinstance(data, str) or '"executed"' not in data:
        return None
    try:
        body = json.loads(data)
        error = CallError(body["code"], body["detail"], executed=body["executed"], status=body["status"])
        return error if body["status"] >= 400 else None
    except (ValueError, LookupError, TypeError):
        return None


class SocketState:
    def __init__(self, buffer_bytes: int, timeout: float) -> None:
        self.timeout = timeout
        #: The number of connections that have opened.
        self.connections = 0
        self.is_closing = False
        #: The reason why the last connection or attempt failed.
        self.last_break: Exception | None = None
        self._process = ProcessGuard("WebSocket")
        self._changed = threading.Condition()
        self._inbox: deque[SocketUpdate] = deque()
        self._inbox_bytes = 0
        self._inbox_bytes_max = buffer_bytes
        self._outbox: deque[str | bytes] = deque()
        self._outbox_bytes = 0
        #: Wakes the event loop of the open connection. None if there is no such connection.
        self._wake: Callable[[], object] | None = None
        self._is_writable = False
        self._sent = 0
        #: The number of messages in doubt whose `close` update the application has not read.
        self._unreported = 0
        #: The first error reply that was discarded while closing, and the number of them.
        self._discarded_error: CallError | None = None
        self._discarded_errors = 0
        self._failure: BaseException | None = None
        self._was_failure_read = False

    @property
    def is_inbox_full(self) -> bool:
        return self._inbox_bytes >= self._inbox_bytes_max

    # The application's side.

    def send(self, data: str | bytes) -> int:
        def is_ready() -> bool:
            has_space = self._is_writable and self._outbox_bytes < WRITE_BYTES_MAX
            return has_space or self.is_closing or self._failure is not None

        self._process.check()
        with self._changed:
            if not self._changed.wait_for(is_ready, self.timeout):
                cause = "the node did not read" if self._is_writable else "there was no connection"
                detail = f"the message was not sent: {cause} for {self.timeout:g} s"
                if self.last_break and not self._is_writable:
                    detail += f"; last error: {self.last_break}"
                raise Unavailable("not-sent", detail, executed="no", retryable=True)
            if self._failure is not None:
                raise self._failure
            if self.is_closing:
                raise BadCall("not-sent", "the message was not sent: the socket is closed", executed="no")
            self._outbox.append(data)
            self._outbox_bytes += ITEM_BYTES + len(data)
            self._sent += 1
            self._notify()
            return self.connections

    def receive(self, timeout: float | None) -> SocketUpdate | None:
        self._process.check()
        with self._changed:
            if not self._changed.wait_for(lambda: self._inbox or self.is_closing or self._failure, timeout):
                raise TimeoutError(f"no update within {timeout:g} s")
            if self._inbox:
                was_full, update = self.is_inbox_full, self._inbox.popleft()
                self._inbox_bytes -= ITEM_BYTES + len(update.data)
                self._unreported -= update.sent
                if was_full:
                    self._notify()
                return update
            if self._failure is None or self._was_failure_read or self.is_closing:
                return None
            self._was_failure_read = True
            raise self._failure

    def start_closing(self) -> None:
        if self._process.is_inherited:
            return
        with self._changed:
            self.is_closing = True
            # Discard incoming messages from here on. Otherwise they could block the closing handshake.
            while self._inbox:
                self._discard(self._inbox.popleft())
            self._inbox_bytes = 0
            self._notify()

    def close(self) -> None:
        if self._process.is_inherited:
            return
        with self._changed:
            self.start_closing()
            # The connection limits its closing handshake to `timeout`.
            self._changed.wait_for(lambda: self._wake is None)
            unreported, self._unreported = self._unreported, 0
            error, self._discarded_error = self._discarded_error, None
        if unreported:
            detail = f"{unreported} message(s) were sent on a connection that did not close cleanly"
            raise InDoubt("no-answer", detail, executed="unknown") from self._failure
        if error:
            summary = f"{self._discarded_errors} message(s) failed, and their errors were not read"
            error.detail = f"{summary}. The first: {error.detail}"
            raise typed(error, False, 1)

    # The side of the socket's thread.

    def connected(self, wake: Callable[[], object]) -> None:
        with self._changed:
            self.connections += 1
            self._wake, self._is_writable, self._sent = wake, True, 0
            self.deliver(SocketUpdate("open", self.connections))

    def deliver(self, update: SocketUpdate) -> None:
        with self._changed:
            if self.is_closing:
                self._discard(update)
            else:
                self._inbox.append(update)
                self._inbox_bytes += ITEM_BYTES + len(update.data)
            self._changed.notify_all()

    def next_outgoing(self) -> str | bytes | None:
        """Returns the oldest unwritten message. It counts against the limit until `written` is called."""
        with self._changed:
            return self._outbox[0] if self._outbox else None

    def written(self) -> None:
        with self._changed:
            self._outbox_bytes -= ITEM_BYTES + len(self._outbox.popleft())
            self._changed.notify_all()

    def stop_writing(self) -> None:
        """Makes later messages wait for the next connection."""
        with self._changed:
            self._is_writable = False

    def disconnected(self, code: int, reason: str) -> None:
        with self._changed:
            self._wake, self._is_writable = None, False
            # The node answers the client's close frame only after all earlier messages have run.
            if not (self.is_closing and code == NORMAL_CLOSURE and not self._outbox):
                self._unreported += self._sent
            self._outbox.clear()
            self._outbox_bytes = 0
            self.deliver(SocketUpdate("close", self.connections, code=code, reason=reason, sent=self._sent))

    def wait_to_reconnect(self, seconds: float) -> None:
        """Waits for the backoff and for space in the inbox, unless the socket is closed."""
        with self._changed:
            self._changed.wait_for(lambda: self.is_closing, seconds)
            self._changed.wait_for(lambda: not self.is_inbox_full)

    def fail(self, error: BaseException) -> None:
        with self._changed:
            self._failure = error
            self._changed.notify_all()

    def _discard(self, update: SocketUpdate) -> None:
        if error := _parse_error_reply(update.data):
            self._discarded_error = self._discarded_error or error
            self._discarded_errors += 1

    def _notify(self) -> None:
        self._changed.notify_all()
        if self._wake:
            self._wake()
