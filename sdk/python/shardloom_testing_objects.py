"""Runs a class on the test host, with the headers and hooks that a node would use."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlencode

from shardloom_guest import Durable, serve
from shardloom_guest import Reply as GuestReply
from shardloom_guest import Request as GuestRequest
from shardloom_guest.classes.context import Context
from shardloom_guest.classes.dispatch import INTERRUPT_HEADER, RESIDENT_HEADER, Dispatcher
from shardloom_guest.classes.events import Publisher
from shardloom_guest.classes.signature import UntypedSignature
from shardloom_guest.classes.sockets import HOOK_HEADER
from shardloom_sender import FRAME_HEADER, HEADER, PARAMS_HEADER
from shardloom_testing import QUERY, Refused, World
from shardloom_testing_imports import Reply, Request
from shardloom_testing_pipe import pipe, text
from shardloom_testing_sockets import INTERNAL_ERROR, POLICY_VIOLATION, ClientSocket
from shardloom_text import bytes_of

Headers = list[tuple[str, str]]


@dataclass(frozen=True)
class Target:
    """An object, and the client that addresses it."""

    cls: type[Durable]
    key: str
    headers: Headers


class ObjectStub:
    """Has the methods and events of a class."""

    def __init__(self, objects: Objects, target: Target) -> None:
        self._shardloom_objects = objects
        self._shardloom_target = target

    def __getattr__(self, name: str) -> Any:
        target = self._shardloom_target
        definition = target.cls._shardloom_definition()
        if name == "key":
            return target.key
        if name in definition.events:
            return Publisher(definition.events[name], Context(target.key))
        if name not in definition.methods and not callable(getattr(target.cls, name, None)):
            raise AttributeError(
                f"a stub has only the methods and events of {target.cls.__name__}, not {name}"
            )
        # A method without a decorator gets the same rejection as on a node.
        method = definition.methods.get(name)
        signature = method.signature if method else UntypedSignature(name)

        def invoke(*args: Any, **kwargs: Any) -> Any:
            body = signature.write_arguments(args, kwargs)
            return signature.read_result(self._shardloom_objects.call(target, name, body))

        return invoke


class Objects:
    """The deployed class of one test, with its resident instances and open sockets."""

    _dispatcher: Dispatcher
    #: A node may replay a resident workflow at any time. Only the SDK's own tests turn this off.
    replays_workflows = True

    def __init__(self, world: World) -> None:
        self._world = world
        self._cls: type[Durable] | None = None
        self._handler = serve(self._dispatch)
        self._sockets: list[ClientSocket] = []

    def stub(self, cls: type[Durable], key: str, caller: str | None) -> ObjectStub:
        if not (isinstance(cls, type) and issubclass(cls, Durable)):
            raise TypeError(f"world.object expects a subclass of Durable, got {cls!r}")
        self._deploy(cls)
        return ObjectStub(self, Target(cls, key, [] if caller is None else [("shardloom-caller", caller)]))

    def call(self, target: Target, name: str, body: bytes) -> bytes:
        self._deploy(target.cls)
        method = self._dispatcher.definition.methods.get(name)
        if method and method.interrupts:
            self._run(
                "question", Request(target.key, name, [*target.headers, (INTERRUPT_HEADER, "check")], body)
            )
        command = "question" if method and method.kind == "query" else "begin"
        reply = self._run(command, Request(target.key, name, target.headers, body))
        self.update_sockets()
        return reply.body

    def evict(self, stub: object) -> None:
        self._dispatcher.residents.pop(_target_of(stub).key, None)

    def connect(self, stub: object, params: Mapping[str, str]) -> ClientSocket:
        target = _target_of(stub)
        self._deploy(target.cls)
        key, opening = target.key, [*target.headers, (PARAMS_HEADER, urlencode(params, quote_via=quote))]
        self._run("question", Request(key, "", [*opening, (HOOK_HEADER, "authorize")], b""))
        id = text(self._world._ask_by_name("begin-connect", key, "")[0])

        def hook(name: str, headers: Headers, body: bytes) -> Request:
            return Request(key, "", [*headers, (HEADER, f"socket {id}"), (HOOK_HEADER, name)], body)

        def on_message(socket: ClientSocket, data: str | bytes) -> None:
            frame = FRAME_HEADER, "text" if isinstance(data, str) else "binary"
            try:
                socket._accept(self._run("begin", hook("message", [*opening, frame], bytes_of(data))))
            except Refused as refused:
                socket.close(POLICY_VIOLATION, refused.text)
                raise
            except Exception:
                socket.close(INTERNAL_ERROR)
                raise
            self.update_sockets()

        def on_close() -> None:
            self._sockets.remove(socket)
            for attachment in self._world._ask_by_name("begin-close", key, id):
                self._world._handle(self._handler, hook("close", target.headers, attachment or b""))
            self.update_sockets()

        socket = ClientSocket(id, on_message, on_close)
        socket._accept(self._world._handle(self._handler, hook("connect", opening, b"")))
        self._sockets.append(socket)
        self.update_sockets()
        return socket

    def update_sockets(self) -> None:
        """Delivers committed frames, and runs `on_close` for the sockets that the object has closed."""
        for socket in list(self._sockets):
            if socket.close_code is None:
                socket._update()

    def _deploy(self, cls: type[Durable]) -> None:
        if self._world._objects is not self:
            raise AssertionError(
                "this stub was created before the last `world.reset()`: call `world.object` again"
            )
        if cls is not self._cls:
            self._dispatcher, self._cls = Dispatcher(cls), cls
            pipe.ask("declare", json.dumps(self._dispatcher.definition.settings))

    def _run(self, command: str, request: Request) -> Reply:
        self._world._ask_by_name(command, request.key, request.method)
        if command == "question":
            request.headers = [*request.headers, QUERY]
        return self._world._handle(self._handler, request)

    def _dispatch(self, request: GuestRequest) -> GuestReply:
        """Also runs timers and messages. Queries ignore the resident header."""
        definition = self._dispatcher.definition
        must_replay = self.replays_workflows and "$turn" in definition.methods
        if definition.settings.get("resident") and not must_replay:
            headers = [*request.headers, (RESIDENT_HEADER, "true")]
            request = GuestRequest(request.key, request.method, headers, request.body)
        return self._dispatcher(request)


def _target_of(stub: object) -> Target:
    if not isinstance(stub, ObjectStub):
        raise TypeError(f"expected a stub from `world.object`, got {stub!r}")
    return stub._shardloom_target
