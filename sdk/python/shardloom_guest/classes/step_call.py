"""The callee's side of `step.call`: runs a method, and sends its outcome to the run in one transaction."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from componentize_py_types import Err
from shardloom_call import Call
from wit_world.imports import transaction

from .. import messages
from ..failure import Conflict, Failure, Invalid, NotFound
from ..questions import AskError
from ..request import Reply, Request
from .codec import decode, encode
from .definition import Definition

CALL_METHOD = "$call"
REPLY_METHOD = "$reply"


def answer_step_call(definition: Definition, request: Request, run: Callable[[Request], Reply]) -> Reply:
    ticket, method, values = decode(request.body)
    sender = request.sender
    if sender is None or method not in definition.methods or method.startswith("$"):
        raise Invalid(definition.describe_unknown(method))
    outcome: dict[str, Any]
    try:
        body = run(Request(request.key, method, request.headers, encode(values, "the arguments"))).body
        outcome = {"result": decode(body)} if body else {}
    except Failure as error:
        # Only the method's own decision fails the step. Anything else leaves a dead letter to retry.
        if not is_decision(error):
            raise
        discard()
        outcome = {"error": {"code": code_of(error), "name": type(error).__name__, "message": str(error)}}
    messages.send(sender.key, REPLY_METHOD, encode([ticket, outcome], "the reply"), workload=sender.workload)
    return Reply()


def discard() -> None:
    """Drops all changes of the call."""
    transaction.discard()
    if Call.current:
        Call.current.sql_session = None


def code_of(failure: BaseException) -> str:
    codes = {Invalid: "invalid", NotFound: "not-found", Conflict: "conflict"}
    return next((code for kind, code in codes.items() if isinstance(failure, kind)), "failed")


def is_decision(error: BaseException) -> bool:
    """Failed requests, queries and writes are a `Failure` too, but another attempt may succeed."""
    if isinstance(error, AskError):
        return error.code == "declined"
    return isinstance(error, Failure) and not _is_fetch_error(error) and not is_host_error(error)


def is_host_error(error: BaseException) -> bool:
    """Returns whether the host has rejected an operation, for example for a grant or a quota."""
    if isinstance(error, AskError) or _is_fetch_error(error):
        return getattr(error, "code", None) in ("refused", "invalid", "HTTP-request-denied")
    if isinstance(error, Failure):
        return isinstance(error.__context__, Err)
    return getattr(error, "sqlite_errorname", None) == "SQLITE_FULL"


def _is_fetch_error(error: BaseException) -> bool:
    # Importing FetchError would add wasi:http to every class.
    return type(error).__module__ == "shardloom_guest.fetch"
