"""A chat. Each key is one room."""

from dataclasses import dataclass

from shardloom_guest import Durable, Invalid, Socket, call, query

HISTORY_LINES = 50
LINE_CHARS_MAX = 1000


@dataclass
class Line:
    name: str
    text: str


class Room(Durable):
    def on_connect(self, socket: Socket) -> list[Line]:
        socket.data = socket.params.get("name", "anonymous")
        return self.history()

    def on_message(self, socket: Socket, data: str | bytes) -> None:
        if isinstance(data, bytes):
            raise Invalid("a message must be text")
        self.say(socket.data, data)

    @call
    def say(self, name: str, text: str) -> None:
        if len(name) + len(text) > LINE_CHARS_MAX:
            raise Invalid(f"a line can have at most {LINE_CHARS_MAX} characters")
        line = Line(name, text)
        self.state.set("lines", [*self.history(), line][-HISTORY_LINES:])
        self.sockets.broadcast(line)

    @query
    def history(self) -> list[Line]:
        return self.state.get("lines", [], type=list[Line])
