"""Keeps a client in one cluster, even if one of its URLs belongs to another."""

import logging
import re
import threading
from collections.abc import Mapping

from shardloom_errors import CallError, Unavailable, for_query, has_node_headers, media_type
from shardloom_process import ProcessLocal
from shardloom_reconnect import TemporaryError
from shardloom_sendable import with_header

_HEADER = "shardloom-cluster"
#: The statuses of a WebSocket handshake, a reply and a refusal. A client stays with the URL that sent them.
_FINAL = (101, 200, 400, 404, 409, 422)
#: The statuses that a proxy sends on behalf of a node.
_PROXY_STATUSES = (401, 429, 502, 503, 504)
#: The start of each ID of `shardloom dev`, which is a new cluster after a restart.
_DISPOSABLE = "00000000"
_NODE_TYPES = ("application/problem+json", "text/event-stream")
_LOG = logging.getLogger("shardloom_client")


class ClusterPin:
    """The client's cluster ID. It is thread-safe, and a forked process inherits it."""

    def __init__(self, node_count: int, cluster: str | None) -> None:
        #: The ID that requests carry, once it is known.
        self.id = None if cluster is None else _parse_id(cluster)
        self._is_fixed = cluster is not None
        self._node_count = node_count
        #: The ID that each origin reported last.
        self._reports: dict[str, str] = {}
        self._warned: set[str] = set()
        #: The origins that did not answer their last subscription as a node.
        self._other_servers: set[str] = set()
        self._lock = ProcessLocal(threading.Lock)

    def report_of(self, origin: str) -> str | None:
        return self._reports.get(origin)

    def observe(self, origin: str, status: int, headers: Mapping[str, str]) -> CallError | None:
        """Records the cluster ID of a response. Returns an error if another cluster has run the request."""
        if not (reported := headers.get(_HEADER)):
            return None
        with self._lock.get():
            warning = self._record(origin, status, reported)
            expected = self.id
        if warning:
            _LOG.warning("shardloom: %s", warning)
        if expected == reported or status not in _FINAL:
            return None
        detail = (
            f"{origin}: cluster {reported} accepted a request for cluster {expected}; "
            f"check the URL, and that proxies forward {_HEADER}"
        )
        return CallError("wrong-cluster", detail, executed="unknown")

    def observe_subscription(self, origin: str, status: int, headers: Mapping[str, str], tries: int) -> None:
        """Like `observe`, for a feed or a WebSocket. Raises a TemporaryError to try the next URL."""
        # Some proxies write their own handshake response.
        if _may_be_node(status, headers) or (status == 101 and not self._is_fixed):
            self._other_servers.discard(origin)
            if mismatch := self.observe(origin, status, headers):
                raise TemporaryError(for_query(mismatch, tries))
            return
        self._other_servers.add(origin)
        # An error that most URLs return is probably meant for the application.
        if status == 101 or len(self._other_servers) * 2 <= self._node_count:
            detail = f"{origin}: status {status} without the headers of a node"
            error = Unavailable("bad-answer", detail, executed="no", retryable=True, tries=tries)
            raise TemporaryError(error)

    def _record(self, origin: str, status: int, reported: str) -> str | None:
        self._reports[origin] = reported
        if self.id is None and status in _FINAL:
            self.id = reported
        if self.id is None or self.id == reported:
            return None
        are_disposable = self.id.startswith(_DISPOSABLE) and reported.startswith(_DISPOSABLE)
        votes = list(self._reports.values()).count(reported)
        if are_disposable and not self._is_fixed and votes * 2 > self._node_count:
            old, self.id = self.id, reported
            self._warned.clear()
            return (
                f"switching from cluster {old} to {reported}, which most URLs now report, including {origin}"
            )
        if origin in self._warned:
            return None
        self._warned.add(origin)
        return f"skipping {origin}, which belongs to cluster {reported} instead of {self.id}"


def _may_be_node(status: int, headers: Mapping[str, str]) -> bool:
    """A feed or an error can lack the `shardloom-*` headers, for example behind a proxy."""
    return has_node_headers(headers) or media_type(headers) in _NODE_TYPES or status in _PROXY_STATUSES


def with_cluster(headers: Mapping[str, str], cluster: str | None) -> Mapping[str, str]:
    """Returns the headers for a request that only this cluster may run."""
    return headers if cluster is None else with_header(headers, _HEADER, cluster)


def _parse_id(cluster: object) -> str:
    normalized = cluster.strip().lower() if isinstance(cluster, str) else ""
    if not re.fullmatch("[0-9a-f]{16}", normalized):
        raise ValueError(f"cluster must be the 16 hex digits that `shardloom status` shows, not {cluster!r}")
    return normalized
