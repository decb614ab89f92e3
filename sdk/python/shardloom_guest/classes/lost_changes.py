"""Finds changes that a call has made only in memory, and that the object's next call would not see."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable
from itertools import chain, islice
from typing import Any

from .codec import encode
from .context import CONTEXT, Context

#: The number of a field's parts that are compared. Every call pays for them, and a mistake shows in small
#: values first.
PARTS_MAX = 1000


class FieldWatch:
    """The initial values of an instance's fields. A field that starts as None, or is absent, is scratch."""

    def __init__(self, instance: object) -> None:
        self._instance = instance
        self._initial = {
            name: _snapshot(value)
            for name, value in vars(instance).items()
            if value is not None and name != CONTEXT
        }

    def check(self, create_again: Callable[[], object]) -> None:
        """Raises TypeError if a field has changed, unless `__init__` now loads its new value."""
        changed = {name: value for name, value in vars(self._instance).items() if self._differs(name, value)}
        if not changed:
            return
        next_instance = create_again()
        for name, value in changed.items():
            if _snapshot(getattr(next_instance, name, None)) != _snapshot(value):
                raise TypeError(
                    f"the change to {type(self._instance).__name__}.{name} would be lost, because fields "
                    "last for one call: store the value with `self.state.set`, or let a field for "
                    "temporary data start as None"
                )

    def _differs(self, name: str, value: object) -> bool:
        if name in self._initial:
            return self._initial[name] != _snapshot(value)
        default = getattr(type(self._instance), name, None)
        # A `cached_property` stores its value under its own name.
        return default is not None and not hasattr(default, "__get__") and default != value


def check_copies(context: Context) -> None:
    """Raises TypeError if a call has changed a value from `state.get`, and has written nothing."""
    if context.has_written:
        return
    for key, value, original in context.copies or ():
        if encode(value, f"the value for {key!r}") != encode(original(), f"the value for {key!r}"):
            raise TypeError(
                f"the change to the value of {key!r} would be lost, because `state.get` returns a copy: "
                f"store it with `self.state.set({key!r}, ...)`, or build a new value for the reply"
            )


def _snapshot(value: object) -> list[object]:
    """Lists a value's parts breadth first. A collection is represented by its size."""
    snapshot = [value]
    for index, part in enumerate(snapshot):
        children: Any
        if isinstance(part, dict):
            size, children = len(part), chain(part, part.values())
        elif isinstance(part, (list, tuple, deque, bytearray)):
            size, children = len(part), part
        elif isinstance(part, set):
            size, children = len(part), [frozenset(part)]
        elif dataclasses.is_dataclass(part) and not isinstance(part, type):
            size, children = 0, [getattr(part, field.name, None) for field in dataclasses.fields(part)]
        else:
            continue
        snapshot[index] = size
        snapshot.extend(list(islice(children, max(PARTS_MAX - len(snapshot), 0))))
    return snapshot
