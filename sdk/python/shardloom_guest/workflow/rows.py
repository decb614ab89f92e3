"""The fields of a run and of its steps."""

from __future__ import annotations

from typing import Any, Literal, TypedDict

FINISHED = ("completed", "failed", "cancelled")

StepKind = Literal["do", "sleep", "wait", "call", "compensation", "patch"]
RunState = Literal["running", "sleeping", "waiting", "completed", "failed", "cancelled"]


class _StallFields(TypedDict):
    code: str
    message: str


class Stall(_StallFields, total=False):
    """The reason why a run cannot continue until it is resumed."""

    at: int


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
    extended: bool
    code: str
    cause: dict[str, str]
    skipped: bool
    stall: Stall
    target: dict[str, str]
    order: int
    rowCount: int
    earlierAttempts: int


class _RunFields(TypedDict):
    id: str
    status: RunState
    startedAt: int
    updatedAt: int


class RunStatus(_RunFields, total=False):
    """The result of `status()`. The `status` event omits `steps`, `stalled` and `deadLetter`."""

    error: str
    stall: Stall
    compensating: bool
    version: int
    #: The step at which the last turn stopped.
    step: StepStatus
    steps: list[StepStatus]
    result: Any
    #: The run cannot continue, because it has a `stall`, or its timer is a dead letter or was deleted.
    stalled: bool
    #: The run's timer is a dead letter.
    deadLetter: bool


class RunRow(_RunFields, total=False):
    stepIndex: int
    error: str
    stall: Stall
    compensating: bool
    version: int
    pending: list[int]
    completions: int
    skipUnreached: bool


def has_started(step: StepStatus) -> bool:
    """Returns false for a row that only records a point in the code."""
    return step["kind"] != "patch" and (step["kind"] != "compensation" or step["attempts"] > 0)


def first_index_after(step: StepStatus) -> int:
    """Returns the index of the first row that was created after a step had finished."""
    return step.get("rowCount", step["index"] + 1)


def stall_of(step: StepStatus) -> Stall | None:
    """An older SDK retries a stalled step, and keeps the field."""
    return step.get("stall") if step["status"] == "retrying" and "wakeAt" not in step else None


def remove_fields(row: Any, *fields: str) -> None:
    for field in fields:
        row.pop(field, None)
