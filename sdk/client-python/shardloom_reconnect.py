"""The reconnect policy that feeds and WebSockets share: temporary errors, tokens and backoff."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator, Mapping

from shardloom_errors import CallError, for_query, from_response, retry_after
from shardloom_token import TokenSource, token_error

#: A connection that stays open this long counts as healthy, which resets the backoff.
HEALTHY_S = 1.0
#: Maximum backoff before the first reconnect: short enough that a user hardly notices. It then doubles.
BACKOFF_S = 0.2
BACKOFF_S_MAX = 5.0
#: Maximum delay that a node or a proxy can request: a day.
RETRY_S_MAX = 86_400.0

#: The statuses with which a node or a proxy reports a temporary error.
_TEMPORARY_STATUSES = (429, 502, 503, 504)
#: Workload errors that have one of those statuses, but are permanent.
_PERMANENT_CODES = ("guest-timeout", "no-response")


class TemporaryError(Exception):
    """A connection failed or ended, and another attempt may succeed."""

    def __init__(self, error: Exception, retry_after_s: float = 0.0) -> None:
        super().__init__(error)
        self.error = error
        self.retry_after_s = retry_after_s


class Backoff:
    def __init__(self) -> None:
        self._limit_s = BACKOFF_S

    def reset(self) -> None:
        self._limit_s = BACKOFF_S

    def next(self, retry_after_s: float) -> float:
        """Returns the seconds to wait before the next attempt."""
        half = self._limit_s / 2
        self._limit_s = min(self._limit_s * 2, BACKOFF_S_MAX)
        return max(half, min(retry_after_s, RETRY_S_MAX)) + random.uniform(0, half)


def rejection(url: str, status: int, headers: Mapping[str, str], body: bytes, tries: int) -> Exception:
    """Returns a TemporaryError for a temporary error response, and a CallError for a permanent one."""
    error = for_query(from_response(url, status, headers, body), tries)
    if error.code == "wrong-cluster":
        return TemporaryError(error)
    if status in _TEMPORARY_STATUSES and error.code not in _PERMANENT_CODES:
        return TemporaryError(error, retry_after(headers))
    return error


def node_offset(tokens: TokenSource, tries: int) -> int:
    """Returns how many nodes to skip. A node that has rejected a token is healthy, so it is tried again."""
    return tries - 1 - tokens.refreshes


@contextlib.contextmanager
def authorized(tokens: TokenSource, tries: int) -> Iterator[Mapping[str, str]]:
    """Provides the headers for one connection. Makes a rejected token temporary if a fresh one may help."""
    try:
        headers = tokens.headers()
    except Exception as cause:
        # At first, an error is probably a bug. Later, the outage may have affected the token's issuer too.
        if tries == 1:
            raise
        raise TemporaryError(token_error(cause, tries)) from cause
    try:
        yield headers
    except CallError as error:
        if (error.status == 401 or error.code == "unauthenticated") and tokens.rejected():
            tokens.refreshes += 1
            raise TemporaryError(error) from None
        raise
