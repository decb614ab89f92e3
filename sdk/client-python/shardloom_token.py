"""The `token` option: obtains the bearer token for each attempt of one call, feed or WebSocket."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from shardloom_errors import CallError, Unavailable
from shardloom_sendable import check_headers

#: A bearer token, or a function that returns a fresh one.
Token = str | Callable[[], str]


class TokenSource:
    def __init__(self, token: Token | None, headers: Mapping[str, str]) -> None:
        """An `authorization` header in the request's own `headers` overrides the token."""
        check_headers(headers)
        #: The number of reconnects that a rejected token has caused.
        self.refreshes = 0
        self._token = None if any(name.lower() == "authorization" for name in headers) else token
        self._headers = headers
        self._was_rejected = False

    def headers(self) -> Mapping[str, str]:
        """Returns the headers for the next attempt."""
        if self._token is None:
            return self._headers
        token = self._token() if callable(self._token) else self._token
        # Checked here, because the errors of `http.client` and `websockets` would quote the token.
        if not isinstance(token, str) or not re.fullmatch("[!-~]+", token):
            raise ValueError(
                "the token must be a non-empty string of printable ASCII characters without spaces"
            )
        return {**self._headers, "authorization": f"Bearer {token}"}

    def rejected(self) -> bool:
        """Records that the token was rejected. Returns true if the request should be retried."""
        should_retry = callable(self._token) and not self._was_rejected
        self._was_rejected = True
        return should_retry

    def accepted(self) -> None:
        """Records that the token was accepted, so that the next rejection is retried again."""
        self._was_rejected = False


def token_error(cause: Exception, tries: int) -> CallError:
    """Describes a token function that raised an exception."""
    error = Unavailable(
        "no-token", f"cannot get a token: {cause}", executed="no", retryable=True, tries=tries
    )
    error.__cause__ = cause
    return error
