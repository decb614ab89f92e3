"""The client's error types, and the conversion of failed attempts to them."""

from __future__ import annotations

import codecs
import json
from collections.abc import Mapping
from functools import partial
from typing import Literal

#: The outcome of a call: it did not run, it ran and its writes were discarded, or it may have run.
Executed = Literal["no", "rolled-back", "unknown"]

#: Maximum bytes of a plain-text error response that are quoted in an error: about two lines.
EXCERPT_BYTES_MAX = 200

_IN_FLIGHT = "the deadline passed while the call was in flight, and it may still commit"
_REPLY_DISCARDED = ("executed, but its reply is lost", "executed, but its reply is no longer stored")
#: A wrong URL can cause these errors, so they name it.
_CODES_WITH_URL = ("wrong-cluster", "unauthenticated", "unknown-workload")


class CallError(Exception):
    """A request failed. The subclass shows whether it is safe to retry."""

    def __init__(
        self,
        code: str,
        detail: str,
        *,
        executed: Executed,
        status: int | None = None,
        retryable: bool = False,
        epoch: int | None = None,
        tries: int = 1,
    ) -> None:
        super().__init__(f"{detail} ({code}, executed: {executed})")
        #: One of the API's codes, or one of the client's own, which the README lists.
        self.code = code
        self.detail = detail
        self.executed = executed
        #: The HTTP status, or None if there was no response.
        self.status = status
        self.retryable = retryable
        self.epoch = epoch
        self.tries = tries
        #: The call's key, given or generated. Use it to repeat a call that is in doubt.
        self.idempotency_key: str | None = None

    def __reduce__(self) -> tuple[object, ...]:
        # Process pools pickle errors, and the default would pass only the message to the constructor.
        return partial(type(self), executed=self.executed), (self.code, self.detail), vars(self)


class Refused(CallError):
    """The handler rejected the call. Its writes were rolled back."""


class Invalid(Refused):
    """The handler rejected the request as invalid."""


class NotFound(Refused):
    """The handler did not find the requested item."""


class Conflict(Refused):
    """The request conflicts with the workload's state."""


class Failed(Refused):
    """The handler rejected the request for another reason."""


class GuestFault(CallError):
    """The handler trapped, exceeded a limit or timed out. Its writes were rolled back."""


class Unavailable(CallError):
    """The call did not run. It is safe to retry."""


class InDoubt(CallError):
    """The call may or may not have run."""


class BadCall(CallError):
    """The call did not run. Retrying the same call will fail again."""


_BY_CODE: dict[str, type[CallError]] = {
    "invalid": Invalid,
    "not-found": NotFound,
    "conflict": Conflict,
    "failed": Failed,
    "rejected": Failed,
    "guest-trap": GuestFault,
    "guest-limit": GuestFault,
    "guest-timeout": GuestFault,
}


def typed(error: CallError, in_doubt: bool, tries: int, idempotency_key: str | None = None) -> CallError:
    """Returns the error for the application. `in_doubt` is true if any attempt may have executed."""
    fallback = InDoubt if in_doubt else Unavailable if error.retryable else BadCall
    detail = error.detail
    if in_doubt and error.code == "deadline-exceeded":
        # A retry that never started says nothing about the attempt that did.
        cause = detail if error.executed == "unknown" else _IN_FLIGHT
        detail = f"{cause}; to wait longer, raise the client's `timeout` argument"
    result = _BY_CODE.get(error.code, fallback)(
        error.code,
        detail,
        executed="unknown" if in_doubt else error.executed,
        status=error.status,
        retryable=error.retryable,
        epoch=error.epoch,
        tries=tries,
    )
    result.idempotency_key = idempotency_key
    return result


def for_query(error: CallError, tries: int) -> CallError:
    """A query cannot write, so it is never in doubt. It can be retried unless the request is at fault."""
    if error.executed == "unknown":
        error.executed = "no"
        error.retryable = error.status is None or error.status >= 500 or error.status in (200, 429)
    return typed(error, False, tries)


def is_reply_discarded(error: CallError) -> bool:
    """Returns true if the call ran and no retry can get its reply. Nodes report this only in `detail`."""
    return error.code == "owner-lost" and any(phrase in error.detail for phrase in _REPLY_DISCARDED)


def is_url_fault(error: CallError) -> bool:
    """Returns true if the URL did not respond as a node of the client's cluster."""
    return error.status is None or error.code in ("bad-answer", "wrong-cluster")


def is_reply(status: int, headers: Mapping[str, str], body: bytes, *, is_pinned: bool) -> bool:
    """Returns true if a response is a handler's reply, and not an error or another server's response.

    A proxy may strip the node's headers, so they are required only once the client has a cluster ID.
    """
    start = body[:EXCERPT_BYTES_MAX].removeprefix(codecs.BOM_UTF8).lstrip()
    # The type is not enough: a mock in Flask or Express gives it to any text.
    is_html = start.startswith(b"<") and media_type(headers).lower() == "text/html"
    return status == 200 and (has_node_headers(headers) or not (is_pinned or is_html))


def has_node_headers(headers: Mapping[str, str]) -> bool:
    return any(name.startswith("shardloom-") for name in headers)


def from_response(url: str, status: int, headers: Mapping[str, str], body: bytes) -> CallError:
    """Parses an error response. One from a proxy or an HTTP component does not show whether the call ran."""
    if media_type(headers) == "application/problem+json":
        try:
            problem = json.loads(body)
            executed, retryable = problem["executed"], problem["retryable"]
            if executed in ("no", "rolled-back", "unknown") and isinstance(retryable, bool):
                code, detail = str(problem["code"]), str(problem.get("detail", problem.get("title", "")))
                return CallError(
                    code,
                    f"{url}: {detail}" if code in _CODES_WITH_URL else detail,
                    executed=executed,
                    status=status,
                    # Another URL may belong to the right cluster.
                    retryable=retryable or code == "wrong-cluster",
                    epoch=problem.get("epoch") or None,
                )
        except (ValueError, KeyError, TypeError, AttributeError):
            pass
    excerpt = body[:EXCERPT_BYTES_MAX].decode(errors="replace").strip()
    ending = " without the headers of a node" if status == 200 else " without a problem document"
    if excerpt and media_type(headers) == "text/plain":
        ending = f": {excerpt}"
    return CallError("bad-answer", f"{url}: status {status}{ending}", executed="unknown", status=status)


def media_type(headers: Mapping[str, str]) -> str:
    return headers.get("content-type", "").split(";")[0].strip()


def retry_after(headers: Mapping[str, str]) -> float:
    """Returns the delay that `retry-after` requests, in seconds."""
    value = headers.get("retry-after", "")
    return float(value) if value.isascii() and value.isdigit() else 0.0
