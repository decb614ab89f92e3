"""A feed of server-sent events that comes back by itself. It is a part of `shardloom_client`, which names all that is public."""

from __future__ import annotations

import base64
import contextlib
import itertools
import re
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from typing import Any, Literal

from shardloom_process import ProcessGuard
from shardloom_reconnect import HEALTHY_S, Backoff, TemporaryError

#: The most that is held of one event. The state is a reply, which has at most 64 MiB.
EVENT_BYTES_MAX = 65 << 20

#: What can be sent back as `last-event-id`.
_ID = re.compile("[ -~]*")
_LINE_END = re.compile(b"\r\n?|\n")


@dataclass(frozen=True)
class Update:
    """What a feed yields."""

    #: The state replaces all that is known. An event comes once, and in order. A hint may be missing, or come twice.
    kind: Literal["state", "event", "hint"]
    #: That of the state is `state`.
    topic: str
    #: Bytes for a binary event.
    data: str | bytes
    #: A hint has none.
    id: str | None


class NoFeed(Exception):
    """What has come is nothing that a node sends."""


class Parser:
    """Reads the server-sent events of one connection, however their bytes are split."""

    def __init__(self) -> None:
        #: The seconds that the node wants to be left alone, unless the feed has gone on since it said so.
        self.retry_s = 0.0
        #: The last comment, unless the feed has gone on since: why the node ends it.
        self.comment = ""
        self.has_told = False
        self._line = bytearray()
        self._after_cr = False
        self._data = bytearray()
        self._fields: dict[bytes, str] = {}

    def read(self, content: bytes) -> Iterator[tuple[str | None, Update | None]]:
        """Yields the id and the update of each block that these bytes complete. One of the two may be missing."""
        start = 1 if self._after_cr and content.startswith(b"\n") else 0
        if content:
            self._after_cr = content.endswith(b"\r")
        for end in _LINE_END.finditer(content, start):
            self._hold(content[start : end.start()])
            start = end.end()
            if self._line:
                self._field()
            else:
                yield from self._block()
        self._hold(content[start:])

    def _hold(self, content: bytes) -> None:
        if len(self._data) + len(self._line) + len(content) > EVENT_BYTES_MAX:
            raise NoFeed("an event is too large")
        self._line += content

    def _field(self) -> None:
        name, _, value = bytes(self._line).partition(b":")
        self._line.clear()
        value = value.removeprefix(b" ")
        if name == b"data":
            self._data += value + b"\n"
            return
        text = value.decode(errors="replace")
        if name == b"id" and not _ID.fullmatch(text):
            raise NoFeed("an event has an invalid ID")
        if name in (b"id", b"event", b"encoding"):
            self._fields[name] = text
        elif name == b"retry" and value.isdigit():
            self.retry_s = float(text) / 1000
        elif not name:
            self.comment = text

    def _block(self) -> Iterator[tuple[str | None, Update | None]]:
        fields, self._fields = self._fields, {}
        place, topic = fields.get(b"id"), fields.get(b"event")
        update = None
        if topic is not None or self._data:
            data = _decode(self._data[:-1], fields.get(b"encoding"))
            self._data.clear()
            if topic == "state":
                update = Update("state", topic, data, place)
            else:
                update = Update("hint" if place is None else "event", topic or "message", data, place)
        if update or place is not None:
            # The `retry` that a working feed begins with is for `EventSource`, whose own pause is seconds.
            self.retry_s, self.comment, self.has_told = 0.0, "", True
            yield place, update


def _decode(data: bytearray, encoding: str | None) -> str | bytes:
    if encoding != "base64":
        return data.decode(errors="replace")
    try:
        return base64.b64decode(data.replace(b"\n", b""), validate=True)
    except ValueError:
        raise NoFeed("a binary event is not valid Base64") from None


class Stop:
    """Wakes a feed's reader from another thread, whether it pauses or reads."""

    def __init__(self) -> None:
        self.event = threading.Event()
        self._socket: socket.socket | None = None

    def watch(self, connection: socket.socket) -> None:
        """Has this connection broken when the feed is stopped, or at once if it is."""
        self._socket = connection
        if self.event.is_set():
            self.set()

    def set(self) -> None:
        self.event.set()
        if self._socket is not None:
            # Not by the method of a TLS socket, which takes its session from under the reader.
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


@dataclass(frozen=True)
class Source:
    """What a feed needs of its client. The first argument of each is the number of the try."""

    #: Goes on behind an id. Yields no bytes once the feed is open, then all that come. Raises a TemporaryError, or what is final.
    read: Callable[[int, str | None, Stop], Generator[bytes, None, None]]
    #: The error for a feed that its node has ended with these words.
    ended: Callable[[int, str], Exception]
    #: The error for bytes that are no feed.
    unfit: Callable[[int, str], Exception]


class Feed:
    """The state of an object, and what it publishes then. It connects when it is first read, by one thread at a time."""

    def __init__(self, source: Source, after: str | None, on_break: Callable[[Any], object] | None) -> None:
        if after is not None and not _ID.fullmatch(after):
            raise ValueError(f"{after!r} is not a valid event ID")
        # The generator does not know the feed, so a feed that is dropped ends at once.
        self._follower = _Follower(source, after or None, on_break)
        self._updates = self._follower.run()
        self._reading = threading.Lock()
        self._process = ProcessGuard("subscription")

    @property
    def last_id(self) -> str | None:
        """The place behind all that has been yielded."""
        return self._follower.last_id

    def close(self) -> None:
        """Ends the connection, and the loop that reads the feed. Any thread may do so."""
        if self._process.is_inherited:
            return
        self._follower.stop.set()
        # A reader that is under way wakes, and ends the generator itself.
        if self._reading.acquire(blocking=False):
            try:
                self._updates.close()
            finally:
                self._reading.release()

    def __iter__(self) -> Feed:
        return self

    def __next__(self) -> Update:
        self._process.check()
        with self._reading:
            return next(self._updates)

    def __enter__(self) -> Feed:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@dataclass
class _Follower:
    """The loop over connections, and its place."""

    source: Source
    last_id: str | None
    on_break: Callable[[Any], object] | None

    def __post_init__(self) -> None:
        self.stop = Stop()

    def run(self) -> Generator[Update, None, None]:
        backoff = Backoff()
        for tries in itertools.count(1):
            parser, opened = Parser(), None
            try:
                with contextlib.closing(self.source.read(tries, self.last_id, self.stop)) as parts:
                    for content in parts:
                        opened = opened or time.monotonic()
                        yield from self._take(parser, content)
                why, wait_min_s = self.source.ended(tries, parser.comment or "the feed has ended"), 0.0
            except TemporaryError as temporary:
                why, wait_min_s = temporary.error, temporary.retry_after_s
            except NoFeed as wrong:
                raise self.source.unfit(tries, str(wrong)) from None
            if self.stop.event.is_set():
                return
            if parser.has_told or (opened and time.monotonic() - opened >= HEALTHY_S):
                backoff.reset()
            if self.on_break:
                self.on_break(why)
            if self.stop.event.wait(backoff.next(max(wait_min_s, parser.retry_s))):
                return

    def _take(self, parser: Parser, content: bytes) -> Iterator[Update]:
        for place, update in parser.read(content):
            if self.stop.event.is_set():
                return
            if place is not None:
                self.last_id = place or None
            if update:
                yield update
