"""The steps that `run` awaits.

Bodies run one at a time, so the ready ones are kept in a queue, and a turn visits only its head.
"""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .replay import StepRequest


@dataclass(frozen=True)
class _Delivery:
    future: asyncio.Future[None]
    position: int


class PendingSteps:
    """Excludes the steps whose tasks are cancelled."""

    def __init__(self) -> None:
        #: In the order in which they started.
        self._deliveries: dict[StepRequest, _Delivery] = {}
        #: The bodies that are ready. Only the first can change.
        self._queue: deque[StepRequest] = deque()
        self._others: list[StepRequest] = []
        self._positions = count()

    def __bool__(self) -> bool:
        return bool(self._deliveries)

    def add(self, step: StepRequest, future: asyncio.Future[None]) -> None:
        self._deliveries[step] = _Delivery(future, next(self._positions))
        self._others.append(step)

    def deliver(self, step: StepRequest) -> None:
        """Removes a step that has finished, and wakes its task."""
        self._others.remove(step)
        self._deliveries.pop(step).future.set_result(None)

    def all(self) -> list[StepRequest]:
        return [step for step, delivery in self._deliveries.items() if not delivery.future.cancelled()]

    def active(self) -> list[StepRequest]:
        """Like `all`, but without the bodies that are queued behind another."""
        while self._queue and not self._is_ready(self._queue[0]):
            self._others.append(self._queue.popleft())
        steps, self._others = self._others, []
        for step in steps:
            if self._deliveries[step].future.cancelled():
                del self._deliveries[step]
            elif self._is_ready(step):
                self._queue.append(step)
            else:
                self._others.append(step)
        first = [self._queue[0]] if self._queue else []
        return sorted(self._others + first, key=lambda step: self._deliveries[step].position)

    def _is_ready(self, step: StepRequest) -> bool:
        is_running = step.body is not None and step.row is not None and step.row["status"] == "running"
        return is_running and not self._deliveries[step].future.cancelled()
