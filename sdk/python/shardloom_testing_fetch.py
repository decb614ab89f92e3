"""Other hosts in memory, which answer as a test says: what `shardloom_testing` has of `wasi:http/outgoing-handler`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from shardloom_testing_http import Err, Fields, Incoming, Ok, OutgoingBody, Owned, Pollable


@dataclass(frozen=True)
class Fetched:
    """A request that was sent to another host."""

    method: str
    url: str
    headers: list[tuple[str, str]]
    body: bytes


@dataclass(frozen=True)
class BrokenOff:
    """Why a stream cannot be used, as the bindings have it."""

    value: Any


@dataclass(frozen=True)
class Answer:
    """What an address answers."""

    status: int
    headers: list[tuple[str, str]]
    body: list[bytes]
    #: What goes wrong: before the head, or behind the body where there is one.
    error: str | None

    def parts(self) -> Iterator[bytes]:
        """The body, as it comes."""
        yield from self.body
        if self.error is not None:
            raise Err(BrokenOff(error_code(self.error)))


@dataclass
class Hosts:
    """All hosts of a world."""

    answers: dict[str, Answer] = field(default_factory=dict)
    fetched: list[Fetched] = field(default_factory=list)
    #: Whether all requests are denied, as they are in the question of a handler.
    closed: bool = False

    def handle(self, request: OutgoingRequest, _: RequestOptions | None) -> FutureIncomingResponse:
        """As the bindings have it."""
        return FutureIncomingResponse(self, request)

    def answer(self, request: OutgoingRequest) -> Ok | Err:
        """Keeps the request, which has its body by now, and gives what there is for its address."""
        if self.closed:
            return Err(error_code("HTTP-request-denied"))
        sent = request.fetched()
        self.fetched.append(sent)
        answer = self.answers.get(sent.url)
        if answer is None:
            raise AssertionError(
                f"no mock response for {sent.url}: add `world.answers({sent.url!r}, body=...)`"
            )
        if answer.error is not None and not any(answer.body):
            return Err(error_code(answer.error))
        return Ok(IncomingResponse(answer.headers, answer.parts(), answer.status))


class OutgoingRequest(Owned):
    """As the bindings have it."""

    def __init__(self, fields: Fields) -> None:
        self.fields = fields
        self.sent = OutgoingBody()
        self.told = {"method": "GET", "scheme": "", "authority": "", "target": ""}

    def body(self) -> OutgoingBody:
        return self.sent

    def set_method(self, method: Any) -> None:
        self.told["method"] = getattr(method, "value", type(method).__name__.removeprefix("Method_").upper())

    def set_scheme(self, scheme: Any) -> None:
        self.told["scheme"] = type(scheme).__name__.removeprefix("Scheme_").lower()

    def set_authority(self, authority: str) -> None:
        self.told["authority"] = authority

    def set_path_with_query(self, target: str) -> None:
        self.told["target"] = target

    def fetched(self) -> Fetched:
        """The request as a test sees it."""
        headers = [(name, value.decode()) for name, value in self.fields.entries()]
        url = "{scheme}://{authority}{target}".format(**self.told)
        return Fetched(self.told["method"], url, headers, b"".join(self.sent.parts))


class RequestOptions(Owned):
    """As the bindings have it; nothing takes time here."""

    def set_connect_timeout(self, duration: int) -> None: ...

    def set_first_byte_timeout(self, duration: int) -> None: ...

    def set_between_bytes_timeout(self, duration: int) -> None: ...


@dataclass
class FutureIncomingResponse(Owned):
    """As the bindings have it."""

    hosts: Hosts
    request: OutgoingRequest

    def subscribe(self) -> Pollable:
        return Pollable()

    def get(self) -> Ok:
        return Ok(self.hosts.answer(self.request))


@dataclass
class IncomingResponse(Incoming):
    """As the bindings have it."""

    code: int

    def status(self) -> int:
        return self.code


def error_code(name: str) -> Any:
    """A cause by its name in wasi:http, as the bindings have it."""
    return type("ErrorCode_" + "".join(word.capitalize() for word in name.split("-")), (), {})()
