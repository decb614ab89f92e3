"""Runs a class as a shard handler."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import shardloom_log as log
from shardloom_sender import FRAME_HEADER, HEADER, QUERY_HEADER

from ..failure import Failed, Invalid
from ..request import Reply, Request
from .context import CONTEXT, Context, context_of
from .definition import Method
from .durable import Durable
from .host_block import REQUESTS, blocked
from .sockets import HOOK_HEADER, Socket, frame_of, store_socket_data
from .step_call import CALL_METHOD, answer_step_call

INTERRUPT_HEADER = "shardloom-interrupt"
OUTCOME_HEADER = "shardloom-outcome"
RESIDENT_HEADER = "shardloom-resident"


class _Denied(Failed):
    """`authorize` has denied the caller, so no method has run."""


class Dispatcher:
    """Turns requests into method calls on instances of one class."""

    def __init__(self, cls: type[Durable]) -> None:
        self.definition = cls._shardloom_definition()
        #: The instances of resident objects, by key. On a node, there is at most one.
        self.residents: dict[str, Durable] = {}
        self._reported_fields: set[str] = set()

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
            raise Invalid(self.definition.describe_unknown(request.method))
        is_check = request.header(INTERRUPT_HEADER) == "check"

        def run(instance: Durable) -> Reply:
            if source not in ("timer", "message", "question"):
                for name in method.authorized_as:
                    self._authorize(instance, name)
            body = request.body
            if not body and method.kind == "query":
                body = (request.param("args") or "").encode()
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
        is_resident = request.header(RESIDENT_HEADER) == "true"
        # The instance is kept again only if the call succeeds or is denied.
        instance = previous = self.residents.pop(request.key, None) if is_resident else None
        context = self._new_context(request) if instance is None else context_of(instance)
        context.begin(request)
        try:
            if instance is None:
                instance = self._create(context)
            fields = None if self.definition.settings.get("resident") else _fields(instance)
            reply = run(instance)
            store_socket_data(context)
            if context.outcome:
                reply = Reply(reply.body, [*reply.headers, (OUTCOME_HEADER, context.outcome)])
        except _Denied:
            if previous is not None:
                self.residents[request.key] = previous
            raise
        finally:
            context.request = None
        if is_resident and not context.is_stale:
            self.residents[request.key] = instance
        if fields is not None and not context.has_written:
            self._report_lost_fields(instance, fields)
        return reply

    def _new_context(self, request: Request) -> Context:
        return Context(request.key, self.definition.cls._shardloom_reserved_prefix)

    def _create(self, context: Context) -> Durable:
        instance: Durable = object.__new__(self.definition.cls)
        vars(instance)[CONTEXT] = context
        self.definition.cls.__init__(instance)
        return instance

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

    def _report_lost_fields(self, instance: Durable, before: dict[str, tuple[object, int]]) -> None:
        """Warns once for each field that a call changed without storing anything."""
        for name, (value, size) in _fields(instance).items():
            old_value, old_size = before.get(name, (self, 0))
            if (value is not old_value or size != old_size) and name not in self._reported_fields:
                self._reported_fields.add(name)
                log.warn(
                    f"{type(instance).__name__}.{name} was changed, but fields last for only one call: "
                    "store the value with `self.state.set`"
                )


def _fields(instance: Durable) -> dict[str, tuple[object, int]]:
    return {
        name: (value, len(value) if isinstance(value, (list, dict, set)) else 0)
        for name, value in vars(instance).items()
    }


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
