"""The rows and the timer of a run."""

from __future__ import annotations

import math
import time
from functools import cached_property
from typing import Literal, cast

from .. import feed, state, timers
from ..classes.codec import decode, encode
from . import signals
from .errors import shorten
from .rows import FINISHED, RunRow, RunState, RunStatus, Stall, StepStatus, remove_fields

RUN = "$workflow/run"
INPUT = "$workflow/input"
RESULT = "$workflow/result"
STEPS = "$workflow/step/"
OUTPUTS = "$workflow/output/"
TIMER = "$workflow"
TURN_METHOD = "$turn"
COMPENSATE_METHOD = "$compensate"
STATUS_EVENT = "status"

#: The fields of a run's row that its status omits. Only older libraries write `hasStalled`.
PROGRESS_FIELDS = ("stepIndex", "pending", "completions", "hasStalled", "skipUnreached")
#: A longer `pending` starts with the sleep or wait that is due first, so that a signal or a reply reads only
#: that row.
UNORDERED_PENDING_MAX = 8
#: The largest result that stays in memory. A larger one takes more time to parse than to read.
KEPT_OUTPUT_BYTES_MAX = 512


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Journal:
    """A view of a run. It stays valid while all changes go through it."""

    def __init__(self, run: RunRow, retention_ms: int | None) -> None:
        self.run = run
        self._retention_ms = math.inf if retention_ms is None else retention_ms
        #: Whether the current turn has written a step, which a discard or a rejection would lose.
        self.has_written = False
        self._outputs: dict[int, bytes | None] = {}
        # An older SDK has continued the run since.
        if "stall" in run and run["stall"].get("at") != run["updatedAt"]:
            del run["stall"]

    @classmethod
    def load(cls, retention_ms: int | None) -> Journal | None:
        data = state.get(RUN)
        return None if data is None else cls(decode(data), retention_ms)

    @property
    def is_finished(self) -> bool:
        return self.run["status"] in FINISHED

    @cached_property
    def steps(self) -> list[StepStatus]:
        return [_step(int(row.key[len(STEPS) :]), row.value) for row in state.scan(prefix=STEPS)]

    def take_steps_of(self, earlier: Journal) -> None:
        """Saves reading the steps again. All changes to them must have gone through `earlier`."""
        self.steps, self._outputs = earlier.steps, earlier._outputs

    @property
    def is_active(self) -> bool:
        return not self.is_finished or "compensating" in self.run

    @property
    def is_stalled(self) -> bool:
        timer = _timer()
        is_stuck = self._needs_timer() if timer is None else timer.due_at is None and self.is_active
        return is_stuck or "stall" in self.run

    def find_step(self, index: int) -> StepStatus | None:
        """Reads one step, unless all are in memory."""
        if not 0 <= index < self._count_steps():
            return None
        return self.steps[index] if "steps" in vars(self) else _read_step(index)

    def _count_steps(self) -> int:
        if "steps" in vars(self):
            return len(self.steps)
        last = next(iter(state.scan(prefix=STEPS, reverse=True, limit=1)), None)
        return 0 if last is None else int(last.key[len(STEPS) :]) + 1

    def write_step(self, step: StepStatus) -> None:
        self.has_written = True
        row = {field: value for field, value in step.items() if field != "index"}
        state.set(f"{STEPS}{step['index']:04}", encode(row, "a step"))

    def finish_step(self, step: StepStatus, status: Literal["completed", "failed", "cancelled"]) -> None:
        """The caller must store the run."""
        remove_fields(step, "wakeAt", "stall", *(["error"] if status == "completed" else []))
        if status != "cancelled" and (row_count := self._count_steps()) > step["index"] + 1:
            step["rowCount"] = row_count
        step["status"], step["finishedAt"] = status, now_ms()
        step["order"] = self.run.get("completions", 0)
        self.run["completions"] = step["order"] + 1
        self.write_step(step)

    def stall_step(self, step: StepStatus, stall: Stall) -> None:
        """Stores a step that waits for a resume."""
        step.pop("wakeAt", None)
        step["status"], step["stall"] = "retrying", stall
        self.write_step(step)

    def output(self, step: StepStatus) -> bytes | None:
        """The step must have completed."""
        index = step["index"]
        if index in self._outputs:
            return self._outputs[index]
        data = state.get(f"{OUTPUTS}{index:04}")
        if len(data or b"") <= KEPT_OUTPUT_BYTES_MAX:
            self._outputs[index] = data
        return data

    def write_output(self, step: StepStatus, data: bytes) -> None:
        if data:
            state.set(f"{OUTPUTS}{step['index']:04}", data)

    def _pending_steps(self) -> list[StepStatus]:
        """Returns the unfinished steps at which the last turn stopped."""
        index, pending = self.run.get("stepIndex"), self.run.get("pending", [])
        indexes = [] if index is None else pending if index in pending else [index]
        return [step for step in map(_read_step, indexes) if step["status"] not in FINISHED]

    def set_pending(self, steps: list[StepStatus]) -> None:
        """The caller must store the run."""
        indexes = [step["index"] for step in steps]
        if len(steps) > UNORDERED_PENDING_MAX and (waits := list(filter(_is_wait, steps))):
            first = min(waits, key=lambda step: step.get("wakeAt", math.inf))["index"]
            indexes.remove(first)
            indexes.insert(0, first)
        self.run["pending"] = indexes

    def _may_have_overdue_wait(self) -> bool:
        pending = self.run.get("pending", [])
        if len(pending) <= UNORDERED_PENDING_MAX:
            return True
        first = _read_step(pending[0])
        return _is_wait(first) and (first["status"] in FINISHED or first.get("wakeAt", math.inf) <= now_ms())

    def expire_waits(self) -> bool:
        """Ends overdue sleeps and waits, so that a signal or a reply that arrives now comes after them."""
        if self.run["status"] == "sleeping" or not self._may_have_overdue_wait():
            return False
        waits = list(filter(_is_wait, self._pending_steps()))
        overdue = [step for step in waits if step.get("wakeAt", math.inf) <= now_ms()]
        if not overdue or any(map(_has_signal, waits)):
            return False
        for step in sorted(overdue, key=lambda step: step["wakeAt"]):
            if step["kind"] == "wait":
                step["timedOut"] = True
            self.finish_step(step, "completed")
        self.run["status"] = "running"
        self.write_run()
        self.schedule(0)
        return True

    def _needs_timer(self) -> bool:
        """Returns whether only its timer can continue the run."""
        if self.run["status"] != "waiting" or "stepIndex" not in self.run or "stall" in self.run:
            return self.is_active
        return any("wakeAt" in step or _has_signal(step) for step in self._pending_steps())

    def restore_timer(self) -> None:
        """Sets the timer again if an operator has deleted it."""
        if _timer() is None and self._needs_timer():
            self.schedule(0)

    def schedule(self, time_ms: float) -> None:
        """Sets the time of the next turn. With infinity, only a signal or a reply continues the run."""
        method = COMPENSATE_METHOD if "compensating" in self.run else TURN_METHOD
        if time_ms == math.inf:
            timers.cancel(TIMER)
        elif time_ms <= now_ms():
            timers.set(TIMER, method, after=0)
        else:
            timers.set(TIMER, method, at=time_ms / 1000)

    def finish(self, status: RunState, *, error: str | None = None, result: bytes = b"") -> None:
        """Sets the final status, and schedules the compensations. A failed run can still be resumed."""
        remove_fields(self.run, "stepIndex", "pending", "stall", "compensating")
        for step in [step for step in self.steps if step["status"] not in FINISHED]:
            if step["kind"] == "compensation" and status != "completed":
                self.run["compensating"] = True
            elif status != "failed":
                self.finish_step(step, "cancelled")
        if status != "failed":
            signals.clear()
        if result:
            state.set(RESULT, result)
        self.run["status"] = status
        if error is not None:
            self.run["error"] = shorten(error)
        self.schedule(0 if self.is_active else now_ms() + self._retention_ms)
        self.write_run()

    def write_run(self) -> None:
        self.run["updatedAt"] = now_ms()
        if "stall" in self.run:
            self.run["stall"]["at"] = self.run["updatedAt"]
        state.set(RUN, encode(self.run, "a run"))
        feed.publish(STATUS_EVENT, encode(self._summary(), "a status").decode())

    def status(self) -> RunStatus:
        status = self._summary()
        status["steps"] = self.steps
        if self.is_stalled:
            status["stalled"] = True
        if (timer := _timer()) and timer.due_at is None:
            status["deadLetter"] = True
        return status

    def _summary(self) -> RunStatus:
        summary = cast(RunStatus, dict(self.run))
        remove_fields(summary, *PROGRESS_FIELDS)
        if "stepIndex" in self.run:
            summary["step"] = _read_step(self.run["stepIndex"])
        if self.run["status"] == "completed" and (result := state.get(RESULT)):
            summary["result"] = decode(result)
        return summary


def _timer() -> timers.Timer | None:
    return next((timer for timer in timers.all() if timer.name == TIMER), None)


def _is_wait(step: StepStatus) -> bool:
    return step["kind"] in ("sleep", "wait")


def _has_signal(step: StepStatus) -> bool:
    return step["kind"] == "wait" and signals.oldest(step["name"]) is not None


def _read_step(index: int) -> StepStatus:
    return _step(index, state.get(f"{STEPS}{index:04}") or b"{}")


def _step(index: int, row: bytes) -> StepStatus:
    return cast(StepStatus, {"index": index, **decode(row)})
