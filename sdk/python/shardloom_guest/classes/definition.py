"""Checks a class, and describes its methods and settings."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, get_origin

from .events import Event
from .methods import EXPOSURE, Exposure, Kind
from .signature import Signature

#: The attribute of a class that holds the settings from its own `class` statement.
SETTINGS = "_shardloom_settings"
#: The parameters of each socket hook.
HOOKS = {"on_connect": ("socket",), "on_message": ("socket", "data"), "on_close": ("socket",)}
#: The members of `Durable` that a class cannot redefine.
RESERVED = frozenset(
    "caller cancel_timer erase key query recheck send sender sockets state timer timers".split()
)

_MISSPELLED_HOOKS = {
    "onConnect": "on_connect",
    "onMessage": "on_message",
    "onClose": "on_close",
}


@dataclass(frozen=True)
class Method:
    """An exposed method."""

    #: The name in calls.
    name: str
    function: Callable[..., Any]
    kind: Kind
    interrupts: bool
    #: The value of the reply's `shardloom-feed` header.
    topics: str | None
    signature: Signature
    #: The methods that `authorize` must allow.
    authorized_as: tuple[str, ...]


class Definition:
    """The interface of a class. Creating it raises TypeError for a mistake in the class."""

    def __init__(self, cls: Any) -> None:
        self.cls = cls
        members = {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items()}
        #: By attribute name.
        self.events = {name: value for name, value in members.items() if isinstance(value, Event)}
        for name, event in self.events.items():
            with self._member(name):
                _ = event.convert
        #: By name in calls.
        self.methods: dict[str, Method] = {}
        for name, value in members.items():
            with self._member(name):
                self._add(name, value)
        #: The hooks that the class implements.
        self.hooks = {name for name in HOOKS if not _is_default(members[name])}
        self.authorizes = not _is_default(members["authorize"])
        with self._member("__init__"):
            _check_parameters(members["__init__"], ())
        self.settings = self._settings()

    def method(self, name: str) -> Method:
        """Looks up a method for a stub. Raises AttributeError."""
        if name not in self.methods:
            raise AttributeError(self.describe_unknown(name))
        return self.methods[name]

    def event(self, topic: str) -> Event[Any]:
        return next((event for event in self.events.values() if event.name == topic), Event(topic))

    def describe_unknown(self, name: str) -> str:
        """Lists only public methods, because clients see the message."""
        public = (method.name for method in self.methods.values() if method.kind != "internal")
        names = ", ".join(each for each in public if not each.startswith("$"))
        return (
            f'{self.cls.__name__} has no public method "{name}". '
            f"Only methods with @call or @query are public: {names or 'none'}"
        )

    def _add(self, name: str, value: Any) -> None:
        function = getattr(value, "__func__", None) or getattr(value, "fget", None) or value
        exposure: Exposure | None = (
            getattr(function, EXPOSURE, None) if inspect.isfunction(function) else None
        )
        if name == "authorize" or name in HOOKS:
            if exposure:
                raise TypeError(f"it is a hook, which the runtime calls: remove @{exposure.kind}")
            if name == "authorize" and inspect.iscoroutinefunction(value):
                raise TypeError("it also runs for queries, which cannot wait: remove `async`")
            _check_parameters(value, HOOKS.get(name, ("method",)))
        elif exposure:
            if function is not value:
                raise TypeError(
                    f"@{exposure.kind} applies to instance methods: remove @{type(value).__name__}"
                )
            name = exposure.name or name
            signature = self.cls._shardloom_signature(name, function)
            topics = self._topics(exposure)
            authorized_as = exposure.authorized_as or (name,)
            self.methods[name] = Method(
                name, function, exposure.kind, exposure.interrupts, topics, signature, authorized_as
            )
        elif inspect.isfunction(value):
            if name in _MISSPELLED_HOOKS:
                raise TypeError(f"the hook is named {_MISSPELLED_HOOKS[name]} in Python")
            for base in self.cls.__mro__:
                if inherited := getattr(vars(base).get(name), EXPOSURE, None):
                    raise TypeError(
                        f"it overrides a method of {base.__name__}, so it needs @{inherited.kind} too"
                    )

    def _topics(self, exposure: Exposure) -> str | None:
        if exposure.events is None or exposure.events == "*":
            return exposure.events
        if not all(event.name for event in exposure.events):
            raise TypeError("each of its events must be a class attribute")
        return ",".join(event.name for event in exposure.events)

    def _settings(self) -> dict[str, Any]:
        """Returns the JSON of the `shardloom-settings` section."""
        settings: dict[str, Any] = {"state_scope": "object"}
        lists = {
            "read_only": [name for name, method in self.methods.items() if method.kind == "query"],
            "host_only": [name for name, method in self.methods.items() if method.kind == "internal"],
            "interrupting": [name for name, method in self.methods.items() if method.interrupts],
        }
        settings.update((field, names) for field, names in lists.items() if names)
        for base in reversed(self.cls.__mro__):
            for field, value in vars(base).get(SETTINGS, {}).items():
                settings[field] = {**settings.get(field, {}), **value} if field == "limits" else value
        return settings

    @contextmanager
    def _member(self, name: str) -> Iterator[None]:
        try:
            yield
        except TypeError as error:
            raise TypeError(f"{self.cls.__name__}.{name}: {error}") from None


def check_class_body(cls: type) -> None:
    """Rejects reserved names, and attributes that would share data between objects."""
    for name, value in vars(cls).items():
        member = f"{cls.__name__}.{name}"
        if name in RESERVED:
            raise TypeError(f"{member}: the name is reserved for `self.{name}`; choose another")
        if (get_origin(value) or value) is Event:
            raise TypeError(f"{member}: write `{name} = Event[...]()`")
        if name == "settings" and isinstance(value, dict):
            raise TypeError(
                f"{member}: settings are class keywords: `class {cls.__name__}(..., resident=True)`"
            )
        if isinstance(value, (list, dict, set, bytearray)) and not (name.isupper() or name.startswith("__")):
            raise TypeError(
                f"{member}: all objects would share this {type(value).__name__}. Store data in `self.state`, "
                "assign the field in `__init__`, or write the name in upper case if it is a constant"
            )
    for name, annotation in _own_annotations(cls).items():
        if name not in vars(cls) and (get_origin(annotation) or annotation) is Event:
            raise TypeError(f"{cls.__name__}.{name}: write `{name} = Event[...]()`")


def _own_annotations(cls: type) -> dict[str, Any]:
    try:
        return inspect.get_annotations(cls)
    except NameError:
        # Python 3.14 evaluates them here, before a forward reference exists.
        return {}


def _is_default(function: Any) -> bool:
    return bool(function.__module__ == f"{__package__}.durable")


def _check_parameters(function: Any, names: tuple[str, ...]) -> None:
    try:
        inspect.signature(function).bind("self", *names)
    except TypeError:
        raise TypeError(f"its parameters must be ({', '.join(['self', *names])})") from None
