"""The class that test_classes_on_node.py deploys."""

import asyncio
from dataclasses import dataclass
from datetime import datetime

from shardloom_guest import Conflict, Durable, Event, Socket, call, internal, query


@dataclass
class Line:
    text: str
    at: datetime | None = None


class Room(Durable, resident=True, timeout="1m"):
    said = Event[Line]()
    waiting = Event[None]()

    def __init__(self) -> None:
        self.lines = self.history()
        self.calls = 0

    def on_connect(self, socket: Socket) -> int:
        socket.data = {"name": socket.params["name"]}
        return len(self.lines)

    def on_message(self, socket: Socket, data: str | bytes) -> None:
        if data == "leave":
            socket.close(4000, "bye")
        self.sockets.broadcast(data)

    def on_close(self, socket: Socket) -> None:
        self.sockets.broadcast(f"{socket.data['name']} left")

    @call
    def say(self, line: Line) -> int:
        """Returns the number of calls that this instance has seen."""
        self.calls += 1
        self.lines.append(line)
        self.state.set("lines", self.lines)
        self.said.publish(line)
        if line.text == "fail":
            raise Conflict("rejected")
        return self.calls

    @call
    async def say_slowly(self, text: str) -> None:
        self.say(Line(f"{text} started"))
        for _ in range(20):
            self.waiting.hint(None)
            await asyncio.sleep(0.05)
        self.say(Line(f"{text} finished"))

    @call
    def schedule(self, text: str) -> None:
        self.timer("later", after="10ms").forward(text)

    @internal
    def forward(self, text: str) -> None:
        self.send(Room, self.key).say(Line(f"{text} after {len(self.query(Room, self.key).history())}"))

    @query(events=[said, waiting])
    def history(self, skip: int = 0) -> list[Line]:
        return self.state.get("lines", [], type=list[Line])[skip:]
