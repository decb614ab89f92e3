"""One execution of `run`. It matches steps with their rows, delivers stored results, and writes nothing."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from typing import Any

from .errors import StepError, describe
from .journal import Journal
from .pending_steps import PendingSteps
from .rows import Stall, StepKind, StepStatus
from .tasks import close_loop, new_loop, run_until_idle

#: Steps per run. A replay visits all of them.
STEPS_MAX = 1000
#: A longer run asks the node to keep its instance, which costs about as much as replaying this many steps.
REPLAYED_STEPS_MAX = 16


@dataclass(frozen=True)
class StepBody:
    run: Callable[[], Any]
    encode: Callable[[Any], bytes]
    retries: int
    has_own_retries: bool
    backoff_ms: int
    max_backoff_ms: int
    timeout_ms: int
    variables: Context = field(default_factory=copy_context)


@dataclass(frozen=True)
class StepCall:
    workload: str
    key: str
    method: str
    arguments: bytes


@dataclass(eq=False)
class StepRequest:
    """A step as the code describes it."""

    kind: StepKind
    name: str
    body: StepBody | None = None
    call: StepCall | None = None
    #: The end of a sleep or a timeout, if the step starts now.
    wake_at: int | None = None
    count: int = 0
    row: StepStatus | None = None

    @property
    def needs_start(self) -> bool:
        """A resume sets a step without a body to `retrying` too."""
        return self.row is None or (self.body is None and self.row["status"] == "retrying")


class Replay:
    def __init__(self, journal: Journal, is_repeated: bool) -> None:
        self.journal = journal
        #: Whether this code has already passed the stored steps, so that their arguments are valid.
        self.is_repeated = is_repeated
        self.loop = new_loop()
        #: The rows that the journal check requires, and that the code has not reached, by index.
        self.unreached = {row["index"]: row for row in journal.steps if _must_be_reached(row)}
        self.pending = PendingSteps()
        self.unawaited: dict[StepRequest, Coroutine[Any, Any, Any]] = {}
        self.compensations: list[StepRequest] = []
        #: The compensations and patches that have no row yet.
        self.markers: list[StepRequest] = []
        #: The rows that are marked as skipped, but were reached after all.
        self.reached_again: list[StepStatus] = []
        #: The result of `run`, or its error.
        self.end: tuple[Any, BaseException | None] | None = None
        self.stall: Stall | None = None
        #: The step whose body is running.
        self.running: StepStatus | None = None
        #: Whether coroutines are being closed, so that their steps and mistakes do not count.
        self.is_closing = False
        self._stored = {(row["name"], row["count"]): row for row in journal.steps}
        self._step_count = len(journal.steps)
        self._counts: Counter[str] = Counter()
        self._patches: dict[str, bool] = {}
        self._change: asyncio.Future[None] = self.loop.create_future()
        #: Keeps the tasks alive that wait for good, so that only `close` runs their cleanup code.
        self._never: list[asyncio.Future[None]] = []

    def start(self, run: Callable[[], Awaitable[Any]]) -> None:
        async def execute() -> None:
            try:
                self.end = await run(), None
            except (Exception, asyncio.CancelledError) as error:
                self.end = None, error
            self._notify()

        self._task = self.loop.create_task(execute())

    def close(self) -> None:
        self.is_closing = True
        close_loop(self.loop)
        for coroutine in self.unawaited.values():
            coroutine.close()

    def changed(self) -> asyncio.Future[None]:
        """Completes when the code starts a step, ends or stalls."""
        self._change = self.loop.create_future()
        return self._change

    def catch_up(self) -> None:
        """Runs the code until it has ended, has stalled, or awaits only unfinished steps."""
        while True:
            run_until_idle(self.loop)
            if self.stall or self.end:
                return
            if finished := self.pending.first_finished():
                self.pending.deliver(finished)
            elif self.pending.active():
                return
            else:
                self.loop.run_until_complete(self.changed())

    def stop(self, message: str, code: str = "mistake") -> None:
        """Stalls the run, whatever the code does next."""
        if not self.stall and not self.is_closing:
            self.stall = {"code": code, "message": message}
            self._notify()

    def never(self) -> Awaitable[Any]:
        self._never.append(self.loop.create_future())
        return self._never[-1]

    def expect_body(self, member: str) -> StepStatus:
        if self.running is None:
            message = f"step.{member} is available only inside the body of `step.do`"
            self.stop(message)
            raise RuntimeError(message)
        return self.running

    def settled(self, kind: StepKind, name: str) -> StepStatus | None:
        """Passes the next step with this name, if it has completed without overlapping another step.

        Such steps are most of a replay, and need no pass through the loop. The caller must start any other.
        """
        count = self._counts.get(name, 0)
        row = self._stored.get((name, count))
        if row is None or row["kind"] != kind or "rowCount" in row or "skipped" in row:
            return None
        if row["status"] != "completed" or self.pending or self.running or self.stall or self.is_closing:
            return None
        self._counts[name] = count + 1
        self.unreached.pop(row["index"], None)
        return row

    def step(self, request: StepRequest, read: Callable[[bytes | None], Any]) -> Awaitable[Any]:
        """Starts a step immediately. `read` converts its output."""
        if row := self.settled(request.kind, request.name):
            return self.result(row, read)
        if not self._match(request):
            return self.never()
        delivery = self.loop.create_future()
        self.pending.add(request, delivery)
        self._notify()
        self.unawaited[request] = self._delivered(request, delivery, read)
        return self.unawaited[request]

    def compensate(self, request: StepRequest) -> None:
        if self._match(request):
            self.compensations.append(request)
            if request.row is None:
                self.markers.append(request)

    def patched(self, id: str) -> bool:
        if id not in self._patches:
            request = StepRequest("patch", f"$patch:{id}")
            self._patches[id] = (request.name, 0) in self._stored or not self.unreached
            if self._patches[id] and self._match(request) and request.row is None:
                self.markers.append(request)
        return self._patches[id]

    async def _delivered(
        self, request: StepRequest, delivery: asyncio.Future[None], read: Callable[[bytes | None], Any]
    ) -> Any:
        del self.unawaited[request]
        await delivery
        assert request.row
        return await self.result(request.row, read)

    async def result(self, row: StepStatus, read: Callable[[bytes | None], Any]) -> Any:
        """Returns or raises the result of a finished step."""
        if row["status"] == "failed":
            raise StepError(row["name"], row.get("error", ""), row.get("code", "failed"), row.get("cause"))
        try:
            return read(self.journal.output(row))
        except TypeError as error:
            # A signal of another type is its sender's mistake, which `run` may handle.
            if row["kind"] == "wait":
                raise
            self.stop(describe(error))
        return await self.never()

    def _match(self, request: StepRequest) -> bool:
        """Finds the row of a step, if it has one. Returns false if the step cannot start."""
        kind, name = request.kind, request.name
        if self.running:
            self.stop(f'the step "{name}" started inside "{self.running["name"]}": steps cannot be nested')
        if self.stall or self.is_closing:
            return False
        request.count = self._counts[name]
        self._counts[name] += 1
        request.row = row = self._stored.get((name, request.count))
        self._step_count += row is None
        if row and row["kind"] != kind:
            self.stop(
                f'the step "{name}" is a {kind} in this version, but a {row["kind"]} in the journal: '
                "rename the step, or roll back the deploy",
                "diverged",
            )
        elif self._step_count > STEPS_MAX:
            self.stop(f"a run can have at most {STEPS_MAX} steps: continue in a new run")
        elif kind == "wait" and self.pending.wait_for(name):
            self.stop(
                f'two steps wait for the signal "{name}": wait in a loop, use other names, or cancel the '
                "task of a wait that loses a race"
            )
        elif row:
            self.unreached.pop(row["index"], None)
            if "skipped" in row:
                self.reached_again.append(row)
        return not self.stall

    def _notify(self) -> None:
        if not self._change.done() and not self.is_closing:
            self._change.set_result(None)


def _has_result(row: StepStatus) -> bool:
    return row["status"] in ("completed", "failed")


def _must_be_reached(row: StepStatus) -> bool:
    if "skipped" in row or row["status"] == "cancelled":
        return False
    if row["kind"] == "compensation":
        return not _has_result(row)
    return row["kind"] in ("do", "call") or (row["kind"] == "wait" and _has_result(row))
