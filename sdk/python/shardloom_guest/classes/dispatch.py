"""Runs a class as a shard handler."""

from __future__ import annotations

import inspect
import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from shardloom_sender import FRAME_HEADER, HEADER, QUERY_HEADER

from ..failure import Failed, Failure, Invalid
from ..request import Reply, Request
from .context import CONTEXT, Context, context_of
from .definition import Method
from .durable import Durable
from .host_block import REQUESTS, blocked
from .lost_changes import FieldWatch, check_copies
from .sockets import HOOK_HEADER, Socket, frame_of, store_socket_data
from .step_call import CALL_METHOD, answer_step_call
from .unawaited import check_awaited, watch_coroutines

INTERRUPT_HEADER = "shardloom-interrupt"
OUTCOME_HEADER = "shardloom-outcome"
RESIDENT_HEADER = "shardloom-resident"
PROMOTED_HEADER = "shardloom-promoted"
#: The calls that share a Python object on a promoted instance.
_TURN_METHODS = ("$turn", "$compensate", "$reply")


class _Denied(Failed):
    """`authorize` has denied the caller, so no method has run."""


class _UnknownMethod(Invalid):
    """The class has no such public method."""


#: The codes that `docs/design/classes.md` defines. Any other failure has the code `method`.
_CODES: dict[type, str] = {_Denied: "denied", _UnknownMethod: "unknown-method"}
#: Other messages of a method need no code, because a node cannot mistake them for a rejection.
_AMBIGUOUS = re.compile(r'^\[shardloom:|^not authorized to | method "')


class Dispatcher:
    """Turns requests into method calls on instances of one class."""

    def __init__(self, cls: type[Durable]) -> None:
        self.definition = cls._shardloom_definition()
        #: The instances of resident objects, by key. On a node, there is at most one.
        self.residents: dict[str, Context] = {}
        watch_coroutines()

    def with_codes(self, request: Request) -> Reply:
        """Starts the message of a failure with its code, which the node removes."""
        try:
            return self(request)
        except Failure as failure:
            if type(failure) not in _CODES and not _AMBIGUOUS.search(str(failure)):
                raise
            coded = Failure(f"[shardloom:{_CODES.get(type(failure), 'method')}] {failure}")
            coded.case = failure.case
            raise coded from None

    def __call__(self, request: Request) -> Reply:
        hook = request.header(HOOK_HEADER)
        if hook is not None and not request.method:
            run_hook = partial(self._run_hook, hook, request)
            return (
                self._read(request, "authorize", run_hook)
                if hook == "authorize"
                else self._write(request, run_hook)
            )

        if (
            not request.method
            and request.header(QUERY_HEADER)
            and request.header("accept") == "text/event-stream"
        ):
            # A browser hides why a handshake failed, so the client repeats it as a subscription.
            self._read(request, "authorize", partial(self._run_hook, "authorize", request))
            return Reply(b"", [("shardloom-feed", "$socket")])

        source = (request.header(HEADER) or "").partition(" ")[0]
        if request.method == CALL_METHOD and source == "message":
            return answer_step_call(self.definition, request, self)
        method = self.definition.methods.get(request.method)
        if method is None or (method.kind == "internal" and source not in ("timer", "message")):
            raise _UnknownMethod(self.definition.describe_unknown(request.method))
        is_check = request.header(INTERRUPT_HEADER) == "check"
        body = request.body
        if not body and method.kind == "query":
            body = (request.param("args") or "").encode()
        if is_check and not self.definition.authorizes:
            method.signature.read_arguments(body)
            return Reply()

        def run(instance: Durable) -> Reply:
            if source not in ("timer", "message", "question"):
                for name in method.authorized_as:
                    self._authorize(instance, name)
            args, kwargs = method.signature.read_arguments(body)
            if is_check:
                return Reply()
            return _reply(method, _finish(method.function(instance, *args, **kwargs), instance))

        if method.kind == "query" or is_check:
            return self._read(request, f"the query {method.name}", run)
        if source == "question" or hook == "authorize" or request.header(QUERY_HEADER):
            raise Invalid(
                f"{method.name} is not a query: call it with POST or a message, or declare it with @query"
            )
        return self._write(request, run)

    def _read(self, request: Request, name: str, run: Callable[[Durable], Reply]) -> Reply:
        context = self._new_context(request)
        context.begin(request)
        context.read_only = name
        try:
            # A waiting query would delay the object's commits.
            with blocked(REQUESTS, "a query cannot send HTTP requests: use a @call"):
                return run(self._create(context))
        finally:
            context.request = None

    def _write(self, request: Request, run: Callable[[Durable], Reply]) -> Reply:
        is_promoted = request.header(PROMOTED_HEADER) is not None
        is_resident = request.header(RESIDENT_HEADER) == "true"
        is_resident |= is_promoted and request.method in _TURN_METHODS
        # The instance is kept again only if the call succeeds or is denied.
        previous = self.residents.pop(request.key, None) if is_resident else None
        context = previous or self._new_context(request)
        instance = context.instance
        context.begin(request)
        context.is_resident = is_resident
        # Replay gives the fields of a workflow their values again.
        is_workflow = self.definition.cls._shardloom_reserved_prefix is not None
        is_watched = not is_workflow and not self.definition.settings.get("resident")
        context.copies = [] if is_watched else None
        try:
            if instance is None:
                instance = self._create(context)
            fields = FieldWatch(instance) if is_watched else None
            reply = run(instance)
            store_socket_data(context)
            if not is_workflow:
                check_awaited()
            if fields is not None:
                fields.check(lambda: self._create_again(request))
                check_copies(context)
            if context.outcome:
                reply = Reply(reply.body, [*reply.headers, (OUTCOME_HEADER, context.outcome)])
            if context.wants_promotion and not is_resident:
                reply = Reply(reply.body, [*reply.headers, (PROMOTED_HEADER, "true")])
            if is_promoted and context.is_stale:
                self._drop(request.key)
        except _Denied:
            if previous is not None and previous.instance is not None:
                self.residents[request.key] = previous
            raise
        finally:
            context.request = None
        if is_resident and not context.is_stale:
            context.instance = instance
            self.residents[request.key] = context
        elif is_resident and context.journal:
            successor = self.residents[request.key] = self._new_context(request)
            successor.journal = context.journal
        return reply

    def _drop(self, key: str) -> None:
        context = self.residents.pop(key, None)
        if context is not None and context.close:
            context.close()

    def _new_context(self, request: Request) -> Context:
        return Context(request.key, self.definition.cls._shardloom_reserved_prefix)

    def _create(self, context: Context) -> Durable:
        instance: Durable = object.__new__(self.definition.cls)
        vars(instance)[CONTEXT] = context
        self.definition.cls.__init__(instance)
        return instance

    def _create_again(self, request: Request) -> Durable:
        """Creates the instance as the next call would, but without letting it write."""
        context = self._new_context(request)
        context.begin(request)
        context.read_only = "the check of changed fields"
        try:
            return self._create(context)
        finally:
            context.request = None

    def _authorize(self, instance: Durable, method: str) -> None:
        if not self.definition.authorizes:
            return
        context = context_of(instance)
        previous, context.read_only = context.read_only, "authorize"
        try:
            verdict = instance.authorize(method)
        finally:
            context.read_only = previous
        if inspect.isawaitable(verdict):
            raise TypeError("authorize returned an awaitable, but it must be synchronous")
        if not verdict:
            raise _Denied("not authorized to " + ("connect" if method == "on_connect" else f"call {method}"))

    def _run_hook(self, hook: str, request: Request, instance: Durable) -> Reply:
        # A socket can outlive the version that accepted it.
        if not self.definition.hooks and hook != "close":
            name = self.definition.cls.__name__
            raise Invalid(f"{name} does not accept WebSockets: define on_connect, on_message or on_close")
        if hook in ("authorize", "connect"):
            self._authorize(instance, "on_connect")
        if hook == "authorize":
            return Reply(b"", [(HOOK_HEADER, "hooks")])
        return _call_hook(instance, hook, request)


def _finish(result: Any, instance: Durable) -> Any:
    """Waits for the result of an async method."""
    context = context_of(instance)
    try:
        if isinstance(result, Awaitable):
            if context.read_only:
                raise TypeError(f"{context.read_only} returned an awaitable, but it cannot wait: use a @call")
            # asyncio adds 1 MB, so the build includes it only for projects with async code.
            from shardloom_event_loop import run

            result = run(result)
        for coroutine in context.coroutines:
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                raise TypeError(f"{coroutine.__qualname__} is async and was called without `await`")
        return result
    finally:
        while context.coroutines:
            context.coroutines.pop().close()


def _reply(method: Method, result: object) -> Reply:
    body = method.signature.write_result(result)
    headers = [("content-type", "application/json")] if body else []
    if method.topics:
        headers.append(("shardloom-feed", method.topics))
    return Reply(body, headers)


def _call_hook(instance: Durable, hook: str, request: Request) -> Reply:
    socket = Socket(context_of(instance), request.socket or "", request.body if hook == "close" else b"")
    if hook == "close":
        _finish(instance.on_close(socket), instance)
        return Reply()
    if hook == "connect":
        result = _finish(instance.on_connect(socket), instance)
    else:
        data = request.body if request.frame == "binary" else request.text()
        result = _finish(instance.on_message(socket, data), instance)
    if result is None:
        return Reply()
    data = frame_of(result).value
    if isinstance(data, str):
        return Reply(data.encode(), [(FRAME_HEADER, "text")])
    return Reply(data, [(FRAME_HEADER, "binary")])
