"""Distinguishes a slow call from a node that hangs, by probing the node while the call waits."""

from __future__ import annotations

import http.client
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Literal

#: Opens another connection to the node, with a timeout in seconds.
Connect = Callable[[float], http.client.HTTPConnection]
Fault = Literal["hung", "no-lease"]


class _Watch:
    """Watches calls to one node, on a thread that exits when there are none."""

    #: A probe is sent only if a call has waited for a whole interval, so fast calls cause none.
    INTERVAL_S: float
    PROBE_TIMEOUT_S: float
    #: The results of a probe that abort the calls.
    FAULTS: tuple[Fault, ...]

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._lock = threading.Lock()
        #: The start time of each call in flight.
        self._calls: dict[socket.socket, float] = {}
        self._thread: threading.Thread | None = None

    @contextmanager
    def watch(self, call: socket.socket) -> Iterator[None]:
        """Shuts down the call's socket if the node has a fault during the block."""
        with self._lock:
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._run, name="shardloom-liveness", daemon=True)
                self._thread.start()
            self._calls[call] = time.monotonic()
        try:
            yield
        finally:
            with self._lock:
                del self._calls[call]

    def _run(self) -> None:
        delay = self.INTERVAL_S
        while True:
            time.sleep(delay)
            with self._lock:
                if not self._calls:
                    self._thread = None
                    return
                delay = min(self._calls.values()) + self.INTERVAL_S - time.monotonic()
            if delay <= 0:
                delay = self.INTERVAL_S
                if _probe(self._connect, self.PROBE_TIMEOUT_S) in self.FAULTS:
                    self._abort_calls()

    def _abort_calls(self) -> None:
        with self._lock:
            for call in self._calls:
                with suppress(OSError):
                    # The method of a TLS socket would free the session that the reader is using.
                    socket.socket.shutdown(call, socket.SHUT_RDWR)


class OwnerWatch(_Watch):
    """For calls that another node can repeat. It is about as fast as a forwarding node would be."""

    INTERVAL_S = 0.25
    #: Long enough to open a TLS connection to another continent.
    PROBE_TIMEOUT_S = 1.0
    FAULTS = ("hung", "no-lease")


class LongCallWatch(_Watch):
    """For other calls without a timeout. It detects a hung node within a call's default timeout."""

    INTERVAL_S = PROBE_TIMEOUT_S = 5.0
    FAULTS = ("hung",)


def _probe(connect: Connect, timeout: float) -> Fault | None:
    """Probes a node once, and returns its fault, if any."""
    try:
        with closing(connect(timeout)) as probe:
            probe.request("GET", "/healthz")
            with probe.getresponse() as response:
                return "no-lease" if response.getheader("shardloom-lease") == "none" else None
    except (OSError, http.client.HTTPException) as error:
        # A node that is shutting down refuses new connections, but still finishes its calls.
        return "hung" if isinstance(error, TimeoutError) else None
