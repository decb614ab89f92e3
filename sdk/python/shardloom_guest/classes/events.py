"""Typed events."""

from __future__ import annotations

from functools import cached_property
from typing import Any, Generic, TypeVar, get_args, overload

from .. import feed
from .context import Context, context_of
from .schema import Converter, checked_json, converter, read_json

T = TypeVar("T")


class Event(Generic[T]):
    """Declares an event and the type of its data, as a class attribute: `said = Event[Line]()`."""

    def __init__(self, name: str | None = None) -> None:
        """`name` is the event's topic. The default is the attribute's name."""
        self.name = name or ""

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = self.name or name

    @overload
    def __get__(self, instance: None, owner: type) -> Event[T]: ...
    @overload
    def __get__(self, instance: object, owner: type) -> Publisher[T]: ...
    def __get__(self, instance: object, owner: type) -> Event[T] | Publisher[T]:
        return self if instance is None else Publisher(self, context_of(instance))

    @cached_property
    def convert(self) -> Converter:
        return converter(next(iter(get_args(getattr(self, "__orig_class__", None))), Any))

    def encode(self, data: T) -> str:
        return checked_json(data, self.convert, f"the data of the event {self.name}").decode()

    def decode(self, text: str) -> T:
        data: T = read_json(text.encode(), self.convert, f"the data of the event {self.name}")
        return data


class Publisher(Generic[T]):
    """An event of one object."""

    def __init__(self, event: Event[T], context: Context) -> None:
        self.event = event
        self.context = context

    def publish(self, data: T) -> None:
        """Sends the event to subscribers when the call commits. They get it exactly once, in order."""
        self.context.check_write("publish")
        feed.publish(self.event.name, self.event.encode(data))

    def hint(self, data: T) -> None:
        """Sends an ephemeral event immediately. It is not stored, and may be lost or repeated."""
        self.context.check_write("hint")
        feed.hint(self.event.name, self.event.encode(data))

    def recheck(self) -> None:
        """Authorizes the event's subscribers again when the call commits."""
        self.context.check_write("recheck")
        feed.recheck(self.event.name)
