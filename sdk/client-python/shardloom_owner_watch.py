"""Detects a hung or partitioned node about as fast as a forwarding node would."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from shardloom_liveness import Connect, probe_node

#: A probe is sent only if a call has waited for a whole interval, so fast calls cause none.
INTERVAL_S = 0.25
#: Long enough to open a TLS connection to another continent.
PROBE_TIMEOUT_S = 1.0


class OwnerWatch:
    """Watches the repeatable calls to one node, on a thread that exits when there are none."""

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._lock = threading.Lock()
        #: The start time of each call in flight.
        self._calls: dict[socket.socket, float] = {}
        self._thread: threading.Thread | None = None

    @contextmanager
    def watch(self, call: socket.socket) -> Iterator[None]:
        """Shuts down the call's socket if the node stops responding or loses its lease during the block."""
        with self._lock:
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._run, name="shardloom-owner-watch", daemon=True)
                self._thread.start()
            self._calls[call] = time.monotonic()
        try:
            yield
        finally:
            with self._lock:
                del self._calls[call]

    def _run(self) -> None:
        while True:
            time.sleep(INTERVAL_S)
            with self._lock:
                if not self._calls:
                    self._thread = None
                    return
                waited = time.monotonic() - min(self._calls.values())
            if waited >= INTERVAL_S and probe_node(self._connect, PROBE_TIMEOUT_S):
                self._abort_calls()

    def _abort_calls(self) -> None:
        with self._lock:
            for call in self._calls:
                with suppress(OSError):
                    # The method of a TLS socket would free the session that the reader is using.
                    socket.socket.shutdown(call, socket.SHUT_RDWR)
