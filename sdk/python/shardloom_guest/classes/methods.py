"""The decorators that expose methods.

To a type checker, a decorated `async def` method has the signature that remote callers see: it returns its
result instead of a coroutine.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import Any, Literal, ParamSpec, Protocol, TypeVar, cast, overload

from .context import context_of
from .events import Event

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

Kind = Literal["call", "query", "internal"]

#: The attribute of a decorated function that holds its `Exposure`.
EXPOSURE = "_shardloom_exposure"


@dataclass(frozen=True)
class Exposure:
    """The options of a decorator."""

    kind: Kind
    interrupts: bool = False
    #: The events of a subscription. None if the query has no feed.
    events: tuple[Event[Any], ...] | Literal["*"] | None = None
    #: The method's name in calls, if it differs from its name in the class.
    name: str | None = None
    #: The methods that `authorize` must allow, if not the method itself.
    authorized_as: tuple[str, ...] = ()


class MethodDecorator(Protocol):
    @overload
    def __call__(self, method: Callable[P, Coroutine[Any, Any, R]], /) -> Callable[P, R]: ...
    @overload
    def __call__(self, method: F, /) -> F: ...


def expose(method: F, exposure: Exposure) -> F:
    decorator = f"@{exposure.kind}"
    if not inspect.isfunction(method):
        raise TypeError(
            f"{decorator} applies to instance methods, not to {method!r}; pass options by keyword"
        )
    name = method.__qualname__
    if hasattr(method, EXPOSURE):
        raise TypeError(f"{name} can have only one of @call, @query and @internal")
    if inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method):
        raise TypeError(f"{name} cannot be a generator: return a list, or stream with an Event")
    if exposure.kind == "query" and inspect.iscoroutinefunction(method):
        raise TypeError(f"{name} is a query, which cannot wait: remove `async`, or use @call")
    exposed = _tracked(method) if inspect.iscoroutinefunction(method) else method
    setattr(exposed, EXPOSURE, exposure)
    return cast(F, exposed)


def _tracked(method: Callable[..., Any]) -> Callable[..., Any]:
    """Records the method's coroutines, because a type checker cannot report a missing `await` on them."""

    @functools.wraps(method)
    def start(self: object, /, *args: Any, **kwargs: Any) -> Any:
        coroutine = method(self, *args, **kwargs)
        context_of(self).coroutines.append(coroutine)
        return coroutine

    return start


def _decorate(method: Any, exposure: Exposure) -> Any:
    return (lambda function: expose(function, exposure)) if method is None else expose(method, exposure)


@overload
def call(method: Callable[P, Coroutine[Any, Any, R]], /) -> Callable[P, R]: ...
@overload
def call(method: F, /) -> F: ...
@overload
def call(*, interrupts: bool = False) -> MethodDecorator: ...
def call(method: Any = None, /, *, interrupts: bool = False) -> Any:
    """Exposes a method to clients, timers and messages. Each call is one transaction.

    With `interrupts`, a client's call aborts the object's running call, which is retried afterwards.
    """
    return _decorate(method, Exposure("call", interrupts=interrupts))


@overload
def query(method: F, /) -> F: ...
@overload
def query(*, events: Iterable[Event[Any]] | Literal["*"] | None = None) -> Callable[[F], F]: ...
def query(method: Any = None, /, *, events: Iterable[Event[Any]] | Literal["*"] | None = None) -> Any:
    """Exposes a read-only, synchronous method. It does not wait for the object's calls.

    With `events`, clients can subscribe: they get the result, and then those events. `"*"` selects all.
    """
    if events is None or events == "*":
        return _decorate(method, Exposure("query", events=None if events is None else "*"))
    selected = (events,) if isinstance(events, Event) else tuple(events)
    if not all(isinstance(event, Event) for event in selected):
        raise TypeError(
            "`events` lists Event attributes, not names: `said = Event[str]()`, then `events=[said]`"
        )
    return _decorate(method, Exposure("query", events=selected or None))


@overload
def internal(method: Callable[P, Coroutine[Any, Any, R]], /) -> Callable[P, R]: ...
@overload
def internal(method: F, /) -> F: ...
@overload
def internal() -> MethodDecorator: ...
def internal(method: Any = None, /) -> Any:
    """Exposes a method to timers and messages only."""
    return _decorate(method, Exposure("internal"))
