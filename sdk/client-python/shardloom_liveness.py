"""Distinguishes a long call from a node that hangs, by probing the node while the call waits."""

from __future__ import annotations

import http.client
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Literal

#: Seconds between probes, and the timeout of each. A hung node is detected within a call's default timeout.
PROBE_S = 5.0

#: Opens another connection to the node, with a timeout in seconds.
Connect = Callable[[float], http.client.HTTPConnection]


@contextmanager
def watch_node(connect: Connect, call: socket.socket) -> Iterator[None]:
    """Shuts down the call's socket if the node stops responding during the block."""
    is_done, lock = threading.Event(), threading.Lock()

    def watch() -> None:
        while not is_done.wait(PROBE_S):
            if probe_node(connect, PROBE_S) == "hung":
                # After the block, the socket may belong to another call.
                with lock, suppress(OSError):
                    if not is_done.is_set():
                        # The method of a TLS socket would free the session that the reader is using.
                        socket.socket.shutdown(call, socket.SHUT_RDWR)
                return

    threading.Thread(target=watch, name="shardloom-liveness", daemon=True).start()
    try:
        yield
    finally:
        with lock:
            is_done.set()


def probe_node(connect: Connect, timeout: float) -> Literal["hung", "no-lease"] | None:
    """Probes a node once, and returns its fault, if any."""
    try:
        with closing(connect(timeout)) as probe:
            probe.request("GET", "/healthz")
            with probe.getresponse() as response:
                return "no-lease" if response.getheader("shardloom-lease") == "none" else None
    except (OSError, http.client.HTTPException) as error:
        # A node that is shutting down refuses new connections, but still finishes its calls.
        return "hung" if isinstance(error, TimeoutError) else None
