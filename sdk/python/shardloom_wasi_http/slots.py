"""Limits an instance's open requests.

The host queues requests too, but each queued one would hold host resources, of which an instance has few.
"""

from __future__ import annotations

from typing import Any

#: Open requests per instance, as in the host.
SLOTS = 64
#: Slots that only blocking requests use. They pause all tasks, so they cannot wait for a task to free one.
BLOCKING_SLOTS = 1
#: Seconds that a request waits while no slot is freed, as in the host. It ends a wait for unread responses.
STALL_S_MAX = 60.0


class Slots:
    def __init__(self) -> None:
        self._used = 0
        self._releases = 0
        #: The futures of the waiting tasks, oldest first.
        self._waiters: dict[Any, None] = {}

    def take(self) -> bool:
        """Takes a slot for a blocking request. Returns false if there is none."""
        if self._used == SLOTS:
            return False
        self._used += 1
        return True

    async def wait_and_take(self) -> bool:
        """Waits for a slot. Returns false if the wait has stalled."""
        # Only projects with async code include asyncio.
        import asyncio

        while self._used >= SLOTS - BLOCKING_SLOTS:
            waiter = asyncio.get_running_loop().create_future()
            self._waiters[waiter] = None
            try:
                while not waiter.done():
                    releases = self._releases
                    await asyncio.wait([waiter], timeout=STALL_S_MAX)
                    if not waiter.done() and releases == self._releases:
                        return False
            except BaseException:
                if waiter.done():
                    # This task was woken, but is cancelled before it takes the slot.
                    self._wake_next()
                raise
            finally:
                self._waiters.pop(waiter, None)
        return self.take()

    def release(self) -> None:
        self._used -= 1
        self._releases += 1
        self._wake_next()

    def _wake_next(self) -> None:
        if self._waiters and self._used < SLOTS - BLOCKING_SLOTS:
            waiter = next(iter(self._waiters))
            del self._waiters[waiter]
            waiter.set_result(None)


slots = Slots()
