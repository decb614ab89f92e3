"""The rows and the timer of a run."""

from __future__ import annotations

import math
import time
from functools import cached_property
from typing import Any, Literal, TypedDict, cast

from .. import feed, state, timers
from ..classes.codec import decode, encode

RUN = "$workflow/run"
INPUT = "$workflow/input"
RESULT = "$workflow/result"
STEPS = "$workflow/step/"
OUTPUTS = "$workflow/output/"
SIGNALS = "$workflow/signal/"
SIGNAL_COUNTS = "$workflow/signals"
TIMER = "$workflow"
TURN_METHOD = "$turn"
STATUS_EVENT = "status"

#: Characters of a stored error: enough for a message, and small beside the row limit.
ERROR_CHARS_MAX = 2000
SIGNAL_DIGITS = 6
FINISHED = ("completed", "failed", "cancelled")

StepKind = Literal["do", "sleep", "wait"]
RunState = Literal["running", "sleeping", "waiting", "completed", "failed", "cancelled"]


class _StepFields(TypedDict):
    index: int
    name: str
    count: int
    kind: StepKind
    status: Literal["running", "retrying", "sleeping", "waiting", "completed", "failed", "cancelled"]
    attempts: int
    startedAt: int


class StepStatus(_StepFields, total=False):
    """A step of a run. Times are Unix milliseconds."""

    finishedAt: int
    wakeAt: int
    error: str
    timedOut: bool
    deferrals: int


class _RunFields(TypedDict):
    id: str
    status: RunState
    startedAt: int
    updatedAt: int


class RunStatus(_RunFields, total=False):
    """The result of `status()`. The `status` event omits `steps`, `stalled` and `deadLetter`."""

    error: str
    #: The step at which the last turn stopped.
    step: StepStatus
    steps: list[StepStatus]
    result: Any
    #: The run cannot continue, because its timer is a dead letter or was deleted.
    stalled: bool
    #: The run's timer is a dead letter.
    deadLetter: bool


class RunRow(_RunFields, total=False):
    stepIndex: int
    error: str


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Journal:
    """One call's view of a run."""

    def __init__(self, run: RunRow, retention_ms: int | None) -> None:
        self.run = run
        self._retention_ms = retention_ms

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

    def _current_step(self) -> StepStatus | None:
        index = self.run.get("stepIndex")
        data = None if index is None else state.get(f"{STEPS}{index:04}")
        return None if index is None or data is None else _step(index, data)

    def write_step(self, step: StepStatus) -> None:
        if step["status"] in FINISHED:
            step["finishedAt"] = now_ms()
            step.pop("wakeAt", None)
        row = {field: value for field, value in step.items() if field != "index"}
        state.set(f"{STEPS}{step['index']:04}", encode(row, "a step"))

    def output(self, step: StepStatus) -> bytes | None:
        return state.get(f"{OUTPUTS}{step['index']:04}")

    def write_output(self, step: StepStatus, data: bytes) -> None:
        state.set(f"{OUTPUTS}{step['index']:04}", data)

    def count_pending_signals(self) -> int:
        received, taken = _signal_counts()
        return received - taken

    def add_signal(self, name: str, data: bytes) -> None:
        received, taken = _signal_counts()
        state.set(f"{SIGNALS}{name}/{received:0{SIGNAL_DIGITS}}", data)
        state.set_json(SIGNAL_COUNTS, {"received": received + 1, "taken": taken})

    def take_signal(self, name: str) -> bytes | None:
        """Removes the oldest signal of a name, and returns its JSON."""
        oldest = _oldest_signal(name)
        if oldest is None:
            return None
        received, taken = _signal_counts()
        state.delete(oldest.key)
        state.set_json(SIGNAL_COUNTS, {"received": received, "taken": taken + 1})
        return oldest.value

    def expire_wait(self) -> None:
        """Times out the current wait if its turn is overdue, so that it cannot take a late signal."""
        step = self._current_step() if self.run["status"] == "waiting" else None
        if step is None or step.get("wakeAt", math.inf) > now_ms() or _oldest_signal(step["name"]):
            return
        step["status"], step["timedOut"] = "completed", True
        self.write_step(step)
        self.suspend(step, "running", 0)

    def _needs_timer(self) -> bool:
        """Returns whether only its timer can continue the run."""
        step = self._current_step() if self.run["status"] == "waiting" else None
        if step is None:
            return not self.is_finished
        return "wakeAt" in step or _oldest_signal(step["name"]) is not None

    def restore_timer(self) -> None:
        """Sets the timer again if an operator has deleted it."""
        if _timer() is None and self._needs_timer():
            self.wake_now()

    def wake_now(self) -> None:
        timers.set(TIMER, TURN_METHOD, after=0)

    def suspend(self, step: StepStatus | None, status: RunState, wake_at: int | None) -> None:
        """Ends a turn at a step. Without `wake_at`, only a signal continues the run."""
        self.run["status"] = status
        if step is not None:
            self.run["stepIndex"] = step["index"]
        if wake_at is None:
            timers.cancel(TIMER)
        elif wake_at <= now_ms():
            self.wake_now()
        else:
            timers.set(TIMER, TURN_METHOD, at=wake_at / 1000)
        self.write_run()

    def finish(self, status: RunState, *, error: str | None = None, result: bytes = b"") -> None:
        for step in self.steps:
            if step["status"] not in FINISHED:
                step["status"] = "cancelled"
                self.write_step(step)
        for signal in state.scan(prefix=SIGNALS):
            state.delete(signal.key)
        state.delete(SIGNAL_COUNTS)
        if result:
            state.set(RESULT, result)
        self.run["status"] = status
        self.run.pop("stepIndex", None)
        if error is not None:
            self.run["error"] = error[:ERROR_CHARS_MAX]
        if self._retention_ms is None:
            timers.cancel(TIMER)
        else:
            timers.set(TIMER, TURN_METHOD, after=self._retention_ms / 1000)
        self.write_run()

    def write_run(self) -> None:
        self.run["updatedAt"] = now_ms()
        state.set(RUN, encode(self.run, "a run"))
        feed.publish(STATUS_EVENT, encode(self._summary(), "a status").decode())

    def status(self) -> RunStatus:
        status = self._summary()
        status["steps"] = self.steps
        timer = _timer()
        is_dead_letter = timer is not None and timer.due_at is None
        if self._needs_timer() if timer is None else is_dead_letter and not self.is_finished:
            status["stalled"] = True
        if is_dead_letter:
            status["deadLetter"] = True
        return status

    def _summary(self) -> RunStatus:
        summary = cast(RunStatus, {field: value for field, value in self.run.items() if field != "stepIndex"})
        if step := self._current_step():
            summary["step"] = step
        if self.run["status"] == "completed" and (result := state.get(RESULT)):
            summary["result"] = decode(result)
        return summary


def _timer() -> timers.Timer | None:
    return next((timer for timer in timers.all() if timer.name == TIMER), None)


def _signal_counts() -> tuple[int, int]:
    """Returns the numbers of received and of taken signals."""
    counts = state.get_json(SIGNAL_COUNTS, {"received": 0, "taken": 0})
    return counts["received"], counts["taken"]


def _oldest_signal(name: str) -> state.Row | None:
    prefix = f"{SIGNALS}{name}/".encode()
    # The prefix also matches longer names, such as "order/paid" for "order". Without those, one row is
    # enough.
    for limit in (1, None):
        for row in state.scan(prefix=prefix, limit=limit):
            if len(row.key) == len(prefix) + SIGNAL_DIGITS:
                return row
    return None


def _step(index: int, row: bytes) -> StepStatus:
    return cast(StepStatus, {"index": index, **decode(row)})
