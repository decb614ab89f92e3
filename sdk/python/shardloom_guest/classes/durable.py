"""The base class of objects."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar, cast, overload

from shardloom_sender import Sender

from .. import erasure, feed, messages, questions
from .. import timers as host_timers
from ..timers import Timer
from .context import context_of
from .definition import RESERVED, SETTINGS, Definition, check_class_body
from .duration import Duration, duration_ms, duration_s
from .object_state import State
from .signature import Signature
from .sockets import Socket, Sockets
from .stub import Stub

D = TypeVar("D", bound="Durable")


class Durable:
    """A workload is one subclass, and each key is one of its objects.

    Fields last for one call, unless the class is resident.
    `__init__` takes no arguments and can read the state.
    """

    _shardloom_reserved_prefix: ClassVar[str | None] = None

    def __init_subclass__(
        cls,
        *,
        resident: bool | None = None,
        timeout: Duration | None = None,
        limits: Mapping[str, int] | None = None,
        **unknown: None,
    ) -> None:
        """Declares deploy settings, which subclasses inherit.

        `resident` keeps each active object's fields in memory, as a cache. `timeout` limits the duration of a
        call, including its waits. `limits` holds workload limits, such as `deadline_ms`.
        """
        if unknown:
            raise TypeError(
                f"{cls.__name__}: {min(unknown)} is not a setting: use resident, timeout or limits"
            )
        super().__init_subclass__()
        check_class_body(cls)
        settings = {
            "resident": resident,
            "timeout_ms": None if timeout is None else duration_ms(timeout, "timeout"),
            "limits": limits,
        }
        setattr(cls, SETTINGS, {name: value for name, value in settings.items() if value is not None})

    @property
    def key(self) -> str:
        """The object's key."""
        return context_of(self).key

    @property
    def caller(self) -> str | None:
        """The authenticated caller, as `token:NAME` or `jwt:SUBJECT`."""
        return context_of(self).current("caller").header("shardloom-caller")

    @property
    def sender(self) -> Sender | None:
        """The workload and key of the sending object, if the call is its message."""
        return context_of(self).current("sender").sender

    @property
    def state(self) -> State:
        return State(context_of(self))

    @property
    def sockets(self) -> Sockets:
        return Sockets(context_of(self))

    def authorize(self, method: str) -> bool:
        """Runs before each call, query and socket connection of a client. A false result rejects it.

        `method` is `on_connect` for a socket. Timers, messages and other objects' queries skip this check.
        """
        return True

    def on_connect(self, socket: Socket) -> object:
        """Runs when a socket opens. The result is its first message. An exception closes the socket."""
        return None

    def on_message(self, socket: Socket, data: Any) -> object:
        """Runs for each message: a str for a text frame, or bytes. The result is sent to that socket."""
        return None

    def on_close(self, socket: Socket) -> object:
        """Runs exactly once after a socket has closed, if its `on_connect` committed."""
        return None

    def timer(
        self: D,
        name: str,
        *,
        after: Duration | None = None,
        at: datetime | float | None = None,
        every: Duration | None = None,
        first: str | None = None,
        zone: str | None = None,
    ) -> D:
        """Schedules a call to this object: `self.timer("due", after="1d").remind(7)`.

        It replaces the timer with the same name. `at` is a datetime with a time zone, or Unix seconds. With
        `zone`, `every` and `first` are a calendar schedule: `every="1 day", first="03:00", zone="UTC"`.
        """
        context = context_of(self)

        def set_timer(method: str, body: bytes) -> None:
            context.check_write("timer")
            context.check_name(name, "a timer name")
            if first is None and zone is None:
                delay = None if after is None else duration_s(after, "after")
                interval = None if every is None else duration_s(every, "every")
                host_timers.set(name, method, after=delay, at=at, every=interval, body=body)
            elif isinstance(every, str) and first and zone and after is None and at is None:
                host_timers.repeat(name, method, every=every, first=first, zone=zone, body=body)
            else:
                raise TypeError(
                    'a calendar timer takes three strings: every="1 day", first="03:00", zone="UTC"'
                )

        return cast(D, Stub(self._shardloom_definition(), set_timer))

    def cancel_timer(self, name: str) -> bool:
        """Returns false if there is no such timer."""
        context = context_of(self)
        context.check_write("cancel_timer")
        return host_timers.cancel(context.check_name(name, "a timer name"))

    def timers(self) -> list[Timer]:
        """Lists the object's timers in name order."""
        context = context_of(self)
        context.check_read("timers")
        return [timer for timer in host_timers.all() if not context.is_reserved(timer.name)]

    @overload
    def send(self, cls: type[D], key: str, /) -> D: ...
    @overload
    def send(self, cls: type[D], workload: str, key: str, /) -> D: ...
    @overload
    def send(self, workload: str, key: str, /) -> Any: ...
    def send(self, *target: Any) -> Any:
        """Sends a one-way message when the call commits: `self.send(Mail, "mail", key).deliver(text)`.

        Omit the workload for an object of this class. Another workload needs `--grant call:NAME`.
        """
        context = context_of(self)
        definition, workload, key = _resolve(self, target)

        def send_message(method: str, body: bytes) -> None:
            context.check_write("send")
            messages.send(key, method, body, workload=workload)

        return Stub(definition, send_message)

    @overload
    def query(self, cls: type[D], key: str, /) -> D: ...
    @overload
    def query(self, cls: type[D], workload: str, key: str, /) -> D: ...
    @overload
    def query(self, workload: str, key: str, /) -> Any: ...
    def query(self, *target: Any) -> Any:
        """Reads another object's committed state: `self.query(Catalog, "catalog", item).price()`.

        Omit the workload for an object of this class. Another workload needs `--grant ask:NAME`.
        """
        context = context_of(self)
        definition, workload, key = _resolve(self, target)

        def send_query(method: str, body: bytes) -> bytes:
            context.check_read("query")
            return questions.ask(key, method, body, workload=workload)

        return Stub(definition, send_query, "query")

    def recheck(self) -> None:
        """Authorizes all subscribers and sockets again when the call commits."""
        context_of(self).check_write("recheck")
        feed.recheck("*")

    def erase(self) -> None:
        """Erases the object when the call commits, including the call's own writes. Its messages are sent."""
        context = context_of(self)
        context.check_write("erase")
        erasure.erase()
        context.is_stale = True

    @classmethod
    def _shardloom_definition(cls) -> Definition:
        """Also used by the client. It is created on first use, when forward references can be resolved."""
        if "_shardloom_cached" not in vars(cls):
            setattr(cls, "_shardloom_cached", Definition(cls))  # noqa: B010 - not inherited, so not declared
        definition: Definition = vars(cls)["_shardloom_cached"]
        return definition

    @classmethod
    def _shardloom_signature(cls, name: str, function: Callable[..., Any]) -> Signature:
        return Signature(name, function)

    # A type checker would allow any attribute if it saw this method.
    if not TYPE_CHECKING:

        def __setattr__(self, name, value):
            if name in RESERVED:
                raise TypeError(
                    f"{type(self).__name__}.{name} is reserved: choose another name for the field"
                )
            super().__setattr__(name, value)


def _resolve(sender: Durable, target: tuple[Any, ...]) -> tuple[Definition | None, str | None, str]:
    """Returns the definition, workload and key of the object that `send` or `query` addresses."""
    match target:
        case str(workload), str(key):
            return None, workload, key
        case type() as cls, str(workload), str(key) if issubclass(cls, Durable):
            return cls._shardloom_definition(), workload, key
        case type() as cls, str(key) if isinstance(sender, cls):
            return sender._shardloom_definition(), None, key
    raise TypeError(
        f"expected (CLASS, WORKLOAD, KEY), (WORKLOAD, KEY) or ({type(sender).__name__}, KEY), "
        f"where the workload and key are strings; got {target!r}"
    )
