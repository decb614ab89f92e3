"""The steps that `run` awaits.

Most of them wait in a queue of which only the head can be next, so the work of a turn does not grow with
their number.
"""

from __future__ import annotations

import asyncio
import math
from bisect import bisect_left, insort
from dataclasses import dataclass
from itertools import count, islice, takewhile
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from .replay import StepRequest


@dataclass(eq=False)
class _Entry:
    step: StepRequest
    future: asyncio.Future[None]
    #: The number of steps that started before it.
    position: int
    queue: list[_Entry] | None = None
    #: Its order in that queue.
    rank: float = 0

    def order(self) -> tuple[float, int]:
        return self.rank, self.position

    def dequeue(self) -> None:
        if self.queue is not None:
            del self.queue[bisect_left(self.queue, self.order(), key=_Entry.order)]
            self.queue = None


class PendingSteps:
    """Excludes the steps whose tasks are cancelled."""

    def __init__(self) -> None:
        #: In the order in which they started.
        self._entries: dict[StepRequest, _Entry] = {}
        self._queues: dict[str, list[_Entry]] = {
            name: [] for name in ("new", "finished", "ready", "retry", "sleep", "wait", "call")
        }
        #: The entries that are in no queue, and those whose rows may have changed.
        self._visited: set[_Entry] = set()
        self._sleeps_and_waits: dict[StepRequest, asyncio.Future[None]] = {}
        #: By the name of the signal.
        self._waits: dict[str, _Entry] = {}
        #: The calls that have been queued, by the index of their row.
        self._calls: dict[int, _Entry] = {}
        self._positions = count()

    def __bool__(self) -> bool:
        return bool(self._entries)

    @property
    def has_several_waits(self) -> bool:
        """Whether `active` may omit a wait."""
        return len(self._waits) > 1

    def add(self, step: StepRequest, future: asyncio.Future[None]) -> None:
        entry = self._entries[step] = _Entry(step, future, next(self._positions))
        self._visited.add(entry)
        if step.kind in ("sleep", "wait"):
            self._sleeps_and_waits[step] = future
        if step.kind == "wait":
            self._waits[step.name] = entry

    def deliver(self, step: StepRequest) -> None:
        """Removes a step that has finished, and wakes its task."""
        entry = self._entries[step]
        self._remove(entry)
        entry.future.set_result(None)

    def all(self) -> list[StepRequest]:
        return [step for step, entry in self._entries.items() if not entry.future.cancelled()]

    def sleeps_and_waits(self) -> list[StepRequest]:
        return [step for step, future in self._sleeps_and_waits.items() if not future.cancelled()]

    def active(self, new_count: int = 1) -> list[StepRequest]:
        """Like `all`, but with only the head of each queue, and up to `new_count` steps that have no row.

        A caller may change only rows that it has just got from this object.
        """
        self._enqueue_visited()
        for queue in self._queues.values():
            self._visited.update(self._head(queue))
        live = (entry for entry in self._queues["new"] if not entry.future.cancelled())
        self._visited.update(islice(live, new_count))
        return [entry.step for entry in sorted(self._visited, key=lambda entry: entry.position)]

    def first_finished(self) -> StepRequest | None:
        self._enqueue_visited()
        head = self._head(self._queues["finished"])
        return head[0].step if head else None

    def wait_for(self, signal: str) -> StepRequest | None:
        return self._visit(self._waits.get(signal))

    def call(self, index: int) -> StepRequest | None:
        self._enqueue_visited()
        return self._visit(self._calls.get(index))

    def due(self, name: Literal["retry", "wait"], now_ms: int) -> list[StepRequest]:
        """Returns the steps whose retry or timeout is due."""
        self._enqueue_visited()
        overdue = takewhile(lambda entry: entry.rank <= now_ms, self._queues[name])
        return [step for step in map(self._visit, overdue) if step]

    def _head(self, queue: list[_Entry]) -> list[_Entry]:
        while queue and queue[0].future.cancelled():
            self._remove(queue[0])
        return queue[:1]

    def _enqueue_visited(self) -> None:
        for entry in list(self._visited):
            self._enqueue(entry)

    def _visit(self, entry: _Entry | None) -> StepRequest | None:
        if entry is None or entry.future.done():
            return None
        self._visited.add(entry)
        return entry.step

    def _remove(self, entry: _Entry) -> None:
        entry.dequeue()
        self._visited.discard(entry)
        del self._entries[entry.step]
        self._sleeps_and_waits.pop(entry.step, None)
        if self._waits.get(entry.step.name) is entry:
            del self._waits[entry.step.name]

    def _enqueue(self, entry: _Entry) -> None:
        if entry.future.cancelled():
            return self._remove(entry)
        name, row = _queue_name(entry.step), entry.step.row
        if name is None:
            return entry.dequeue()
        self._visited.discard(entry)
        queue = self._queues[name]
        rank: float = 0
        if row is not None:
            rank = row.get("order", -1) if name == "finished" else row.get("wakeAt", math.inf)
        if entry.queue is not queue or entry.rank != rank:
            entry.dequeue()
            entry.queue, entry.rank = queue, rank
            insort(queue, entry, key=_Entry.order)
        if name == "call" and row is not None:
            self._calls[row["index"]] = entry


def _queue_name(step: StepRequest) -> str | None:
    """Returns None for a step that each turn must look at."""
    if step.row is None:
        return "new"
    status = step.row["status"]
    if status in ("completed", "failed"):
        return "finished"
    if step.body is not None:
        return "ready" if status == "running" else "retry" if "wakeAt" in step.row else None
    # A resume removes the timeout of a call, and the next turn sets it again.
    lacks_timeout = step.kind == "call" and "wakeAt" not in step.row and step.wake_at is not None
    return step.kind if status in ("sleeping", "waiting") and not lacks_timeout else None
