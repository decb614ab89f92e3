"""Finds the owner of a key among the configured nodes.

Nodes are identified by their index in the client's list, so a reply cannot introduce an address.
"""

import threading
import time
from collections.abc import Iterable, Sequence
from typing import Literal, get_args
from urllib.parse import urlsplit

from shardloom_errors import CallError, is_url_fault
from shardloom_key_placement import SHARD_COUNT_MAX, Placement

#: Selects the calls that go directly to the owner. With "safe", only calls that can be retried do.
Routing = Literal["safe", "all", "off"]

#: Time without direct calls after a node fails. It is long because a forward costs far less than a failure.
COOLDOWN_S = 30.0
#: The shortest timeout that allows a retry after a hung node: twice the time that `OwnerWatch` needs.
FALLBACK_S_MIN = 3.0
#: Statuses that can mean that the node is cut off from its cluster.
UNAVAILABLE = (502, 503, 504)


class Router:
    """Known owners and node cooldowns. It is thread-safe."""

    def __init__(self, urls: Sequence[str], mode: Routing) -> None:
        if mode not in get_args(Routing):
            raise ValueError('routing must be "safe", "all" or "off"')
        self._mode = mode if len(urls) > 1 else "off"
        self._nodes = {_host_and_port(url): node for node, url in enumerate(urls)}
        self._lock = threading.Lock()
        self._placement = Placement()
        #: Nodes by shard, at most `SHARD_COUNT_MAX`.
        self._owners: dict[int, int] = {}
        #: The end of each node's cooldown.
        self._cooldowns = [time.monotonic()] * len(urls)

    def owner(self, workload: str, key: str, can_fall_back: bool) -> int | None:
        """Returns the key's owner, if it is known and the call may go there."""
        # A forwarding node recovers the outcome of a call whose owner fails. The client can only retry.
        if not self._owners or (self._mode == "safe" and not can_fall_back):
            return None
        with self._lock:
            shard = self._placement.shard(workload, key)
            return None if shard is None else self._owners.get(shard)

    def record_reply(
        self, workload: str, key: str, shard: int | None, address: str, layout: str | None
    ) -> None:
        """Records a reply's owner. A late reply can record a former owner, which costs one forward."""
        if self._mode == "off" or shard is None or shard >= SHARD_COUNT_MAX:
            return
        node = self._nodes.get(address.lower())
        with self._lock:
            self._placement.observe(workload, key, shard, layout)
            if node is None or time.monotonic() < self._cooldowns[node]:
                self._owners.pop(shard, None)
            else:
                self._owners[shard] = node

    def record_failure(self, node: int, error: CallError) -> None:
        """If the node may be at fault, stops routing to it until a reply names it after its cooldown."""
        if not is_url_fault(error) and error.status not in UNAVAILABLE:
            return
        with self._lock:
            if time.monotonic() >= self._cooldowns[node]:
                self._cooldowns[node] = time.monotonic() + COOLDOWN_S
                self._owners = {shard: owner for shard, owner in self._owners.items() if owner != node}


def distinct_urls(servers: Iterable[str]) -> list[str]:
    """Returns the first URL of each node, without surrounding whitespace."""
    urls: dict[tuple[str, str, str], str] = {}
    for server in servers:
        url = server.strip()
        if url.count("://") > 1:
            raise ValueError(f"{url!r} has several URLs: pass them as a list")
        parts = urlsplit(url)
        urls.setdefault((parts.scheme, _host_and_port(url), parts.path or "/"), url)
    return list(urls.values())


def _host_and_port(url: str) -> str:
    parts = urlsplit(url)
    default_port = 443 if parts.scheme == "https" else 80
    address = parts.netloc.lower()
    return address if parts.port else f"{address}:{default_port}"
