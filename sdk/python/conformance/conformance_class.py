"""The class that ../../CONFORMANCE.md specifies."""

import time
from dataclasses import dataclass

from shardloom_guest import Conflict, Durable, Event, Failed, Invalid, NotFound, Socket, call, internal, query

FAILURES: dict[str, type[Exception]] = {
    "invalid": Invalid,
    "not-found": NotFound,
    "conflict": Conflict,
    "failed": Failed,
}


@dataclass
class Pair:
    text: str
    numbers: list[int]


class Probe(Durable, resident=True, timeout="2m", limits={"value_bytes": 1024}):
    added = Event[int]()
    blocked = Event[str]()
    stopped = Event[str]()

    def __init__(self) -> None:
        self.visit_count = 0

    def authorize(self, method: str) -> bool:
        return not self.key.startswith("locked") or method == "times"

    @call
    def add(self, amount: int) -> int:
        total = self.total() + amount
        self.state.set("total", total)
        self.added.publish(total)
        if total < 0:
            raise Conflict("the total is negative")
        return total

    @query(events=[blocked, stopped])
    def total(self) -> int:
        return self.helper()

    @query(events=[added])
    def times(self, factor: int) -> int:
        return self.total() * factor

    @internal
    def credit(self, amount: int) -> None:
        self.add(amount)

    @call
    def pair(self, text: str, numbers: list[int]) -> Pair:
        return Pair(text, numbers)

    @query
    def whoami(self) -> str:
        return f"{self.key} {self.caller or 'anonymous'}"

    @call
    def fail(self, kind: str) -> None:
        self.visit()
        self.add(100)
        raise FAILURES.get(kind, RuntimeError)("as asked")

    @call
    def later(self, name: str, delay_ms: int, amount: int) -> None:
        self.timer(name, after=delay_ms / 1000).credit(amount)

    @call
    def unset(self, name: str) -> bool:
        return self.cancel_timer(name)

    @query
    def pending(self) -> list[str]:
        return [timer.name for timer in self.timers()]

    @call
    def forward(self, workload: str, key: str, amount: int) -> None:
        self.send(Probe, workload, key).credit(amount)

    @call
    def peek(self, workload: str, key: str) -> int:
        return self.query(Probe, workload, key).total()

    @call
    def visit(self) -> int:
        self.visit_count += 1
        return self.visit_count

    @query
    def visits(self) -> int:
        return self.visit_count

    @call
    def block(self) -> str:
        if (reason := self.state.get("stopped", type=str)) is not None:
            return reason
        self.add(100)
        self.blocked.hint(self.key)
        time.sleep(100)
        return "not stopped"

    @call(interrupts=True)
    def stop(self, reason: str) -> None:
        self.state.set("stopped", reason)
        self.stopped.publish(reason)

    @query
    def names(self) -> list[str]:
        return sorted(socket.data for socket in self.sockets.list())

    def on_connect(self, socket: Socket) -> str:
        name = socket.params.get("name", "")
        socket.data = name
        self.sockets.broadcast(f"{name} joined")
        if not name:
            raise Invalid("no name")
        return f"welcome {name}"

    def on_message(self, socket: Socket, data: str | bytes) -> str | bytes | None:
        if data == "close":
            socket.send("bye")
            socket.close(4001, "as asked")
            return None
        self.sockets.broadcast(data, exclude=socket)
        if data == "fail":
            raise Conflict("as asked")
        return data

    def on_close(self, socket: Socket) -> None:
        self.sockets.broadcast(f"{socket.data} left")

    def helper(self) -> int:
        """Has no decorator, so no request can reach it."""
        return self.state.get("total", 0)
