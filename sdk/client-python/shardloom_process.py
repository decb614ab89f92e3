"""Confines connections, locks and threads to the process that created them.

After a fork, the child shares its parent's connections, has none of its threads, and may find a lock held
forever.
"""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

_fork_depth = 0


def _count_fork() -> None:
    global _fork_depth
    _fork_depth += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)


def _identity() -> tuple[int, int]:
    # Neither is enough: a descendant can reuse a process ID, and a fork in C code can skip Python's hooks.
    return os.getpid(), _fork_depth


class ProcessLocal(Generic[T]):
    """A value that each process creates for itself. It is thread-safe."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # Inherited values are retained. Their finalizers would close descriptors that a daemon has reused.
        self._values = {_identity(): create()}

    def get(self) -> T:
        identity = _identity()
        if identity not in self._values:
            self._values.setdefault(identity, self._create())
        return self._values[identity]


class ProcessGuard:
    """Protects a resource that a child process cannot take over."""

    def __init__(self, resource: str) -> None:
        self._resource = resource
        self._creator = _identity()

    @property
    def is_inherited(self) -> bool:
        return _identity() != self._creator

    def check(self) -> None:
        if self.is_inherited:
            raise RuntimeError(
                f"this {self._resource} was opened before fork() and belongs to the parent process: "
                "open a new one in this process"
            )
