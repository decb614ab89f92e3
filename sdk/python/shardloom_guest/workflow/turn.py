"""One turn of a run: advances the awaited steps, executes at most one body, and schedules the next turn."""

from __future__ import annotations

import builtins
import math
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain, dropwhile
from operator import itemgetter
from typing import Any

import shardloom_log as log

from ..classes.context import Context
from ..classes.host_block import REQUESTS, blocked
from ..classes.step_call import code_of
from ..failure import Failed, Failure
from ..where import place
from . import signals
from .attempt import Attempt
from .calls import send_call
from .errors import StepError, check_size, describe, shorten, trace
from .journal import now_ms
from .replay import Replay, StepRequest
from .rows import FINISHED, StepStatus, remove_fields, stall_of
from .tasks import pending_timeouts, running_loop

#: Steps that one turn starts, and sleeps and waits that it completes. Their writes must fit in a transaction.
STARTS_PER_TURN_MAX = 100
WAITS_PER_TURN_MAX = 100
SIGNAL_GRACE_MS = 1000

OUTSIDE_STEP = "is not allowed in `run` outside a step, because `run` is replayed: move it into `step.do`"
AWAIT_ADVICE = "`await` every step, and combine steps with `asyncio.gather` or tasks"


class _Stall(Exception):
    """Ends the turn. It never reaches the workflow's code."""

    def __init__(self, code: str, message: str) -> None:
        self.code, self.message = code, message


@dataclass
class _Suspension:
    pending: list[StepRequest]
    until: float = 0


@dataclass
class _End:
    result: bytes = b""
    error: BaseException | None = None


class Turn:
    def __init__(self, context: Context, replay: Replay, encode_result: Callable[[Any], bytes]) -> None:
        self._context = context
        self._replay = replay
        self._journal = replay.journal
        self._run = replay.journal.run
        self._encode_result = encode_result
        self._is_compensating = "compensating" in self._run
        self._skips_unreached = self._run.pop("skipUnreached", False)
        self._starts = self._waits = 0
        #: The names of the pending signals, once the turn has had several waits.
        self._signal_names: list[str] | None = None

    def execute(self) -> str | None:
        """Returns the reason if the run has failed or stalled."""
        self._journal.has_written = False
        outcome: _Suspension | _End | _Stall | None = None
        try:
            with running_loop(None):
                while outcome is None:
                    self._catch_up()
                    outcome = self._compensate() if self._is_compensating else self._advance()
        except _Stall as stall:
            outcome = stall
        self._context.is_stale |= not isinstance(outcome, _Suspension)
        for row in self._replay.reached_again:
            del row["skipped"]
            self._journal.write_step(row)
        self._replay.reached_again.clear()
        # A failure, or the cancellation of a stalled run, must find the last compensations.
        if not self._is_compensating and not self._replay.unreached:
            self._store_markers()
        if isinstance(outcome, _Stall):
            return self._store_stall(outcome)
        if not self._is_compensating:
            self._run["version"] = place().version
        if isinstance(outcome, _End):
            return self._finish(outcome)
        self._suspend(outcome)
        return None

    def _catch_up(self) -> None:
        context, replay = self._context, self._replay
        context.blocked, context.on_blocked = OUTSIDE_STEP, replay.stop
        try:
            with blocked(REQUESTS, f"an HTTP request {OUTSIDE_STEP}", replay.stop):
                replay.catch_up()
        finally:
            context.blocked = context.on_blocked = None

    def _advance(self) -> _Suspension | _End | None:
        """Returns None if a step has changed, and the turn continues."""
        replay = self._replay
        if replay.stall:
            raise _Stall(replay.stall["code"], replay.stall["message"])
        # A mistake with a value that escaped from a body does not recur in a replay.
        stored = self._run.get("stall")
        if stored and stored["code"] == "mistake" and self._run.get("version") == place().version:
            raise _Stall(stored["code"], stored["message"])
        if replay.end:
            result, error = replay.end
            return self._end_with_result(result) if error is None else self._end_with_error(error)
        pending = replay.pending.active(STARTS_PER_TURN_MAX + 1)
        self._check_awaits()
        _check_steps(pending)
        self._check_journal()
        self._store_markers()
        for step in [step for step in pending if step.needs_start]:
            if self._starts == STARTS_PER_TURN_MAX:
                return _Suspension(pending)
            self._starts += 1
            self._start(step)
        if self._complete_wait(pending):
            self._waits += 1
            return _Suspension(pending) if self._waits == WAITS_PER_TURN_MAX else None
        _check_steps(pending)
        self._check_calls(pending)
        return self._advance_bodies(pending)

    def _compensate(self) -> _Suspension | _End | None:
        replay = self._replay
        due = [step for step in replay.compensations if step.row and step.row["status"] not in FINISHED]
        registered = {row["index"] for row in _rows(due)}
        rows = [row for row in self._journal.steps if row["kind"] == "compensation"]
        lost = [row for row in rows if row["status"] not in FINISHED and row["index"] not in registered]
        # A compensation may read variables that only the whole replay assigns.
        if lost or replay.unreached:
            self._check_for_new_error()
        if lost:
            raise _Stall(
                "diverged",
                f'the compensation "{lost[0]["name"]}" is due, but this version does not register it. '
                "Deploy one that does, if need be with an empty body",
            )
        self._check_journal()
        _check_steps(due[-1:])
        return self._advance_bodies(due[-1:]) if due else _End()

    def _check_for_new_error(self) -> None:
        """Stalls if the replay of a finished run has hit another problem than the one that ended the run."""
        if stall := self._replay.stall:
            raise _Stall(stall["code"], stall["message"])
        _, error = self._replay.end or (None, None)
        if error is not None and describe(error) != self._run.get("error"):
            raise _Stall("bug", f"run raised {describe(error)}")

    def _end_with_error(self, error: BaseException) -> _End:
        # A TaskGroup wraps the error of its step. Python 3.10 has neither class.
        while isinstance(error, getattr(builtins, "ExceptionGroup", ())) and len(error.args[1]) == 1:
            error = error.args[1][0]
        if not isinstance(error, (Failure, StepError)):
            if "stall" not in self._run:
                log.warn(f"a turn failed: {trace(error)}")
            raise _Stall("bug", f"run raised {describe(error)}")
        try:
            self._check_journal()
        except _Stall as stall:
            raise _Stall(stall.code, f"run raised {describe(error)}: {stall.message}") from None
        return _End(error=error)

    def _end_with_result(self, result: Any) -> _End:
        pending = self._replay.pending.all()
        for step in [*self._replay.unawaited, *(step for step in pending if step.needs_start)]:
            raise _Stall("mistake", f'run returned before the step "{step.name}" finished: {AWAIT_ADVICE}')
        try:
            data = check_size(self._encode_result(result), "the result of run")
        except TypeError as error:
            raise _Stall("mistake", describe(error)) from None
        self._check_journal()
        if unfinished := [step.name for step in pending if step.body]:
            log.warn(f'run returned before the step "{unfinished[0]}" finished, which is cancelled')
        return _End(data)

    def _check_awaits(self) -> None:
        """Stalls if the code awaits a step while it ignores an earlier one, such as an approval."""
        unawaited = self._replay.unawaited
        pending = self._replay.pending.all() if unawaited else []
        rest = list(dropwhile(lambda step: step not in unawaited, pending))
        if later := [step.name for step in rest if step not in unawaited]:
            raise _Stall("mistake", f'"{later[0]}" started without awaiting "{rest[0].name}": {AWAIT_ADVICE}')

    def _check_journal(self) -> None:
        """Stalls if replay has not reached a stored step, unless an operator has chosen to skip it."""
        rows = list(self._replay.unreached.values())
        if not rows:
            return
        if not self._skips_unreached:
            raise _divergence(rows[0])
        log.warn(f'the run continues without {len(rows)} stored step(s), such as "{rows[0]["name"]}"')
        for row in rows:
            row["skipped"] = True
            self._journal.write_step(row)
        self._replay.unreached.clear()

    def _row_of(self, step: StepRequest) -> StepStatus:
        if step.row is None:
            step.row = {
                "index": len(self._journal.steps),
                "name": step.name,
                "count": step.count,
                "kind": step.kind,
                "status": "waiting",
                "attempts": 0,
                "startedAt": now_ms(),
            }
            self._journal.steps.append(step.row)
        return step.row

    def _store_markers(self) -> None:
        for marker in self._replay.markers:
            if marker.kind == "patch":
                self._journal.finish_step(self._row_of(marker), "completed")
            else:
                self._journal.write_step(self._row_of(marker))
        self._replay.markers.clear()

    def _start(self, step: StepRequest) -> None:
        row = self._row_of(step)
        if step.body:
            return self._start_attempt(row)
        row["status"] = "sleeping" if step.kind == "sleep" else "waiting"
        if step.wake_at is not None:
            row["wakeAt"] = step.wake_at
        if step.call:
            return send_call(self._journal, row, step.call)
        self._journal.write_step(row)

    def _start_attempt(self, row: StepStatus) -> None:
        remove_fields(row, "wakeAt", "stall")
        if row["kind"] == "compensation" and row["attempts"] == 0:
            row["startedAt"] = now_ms()
        row["status"] = "running"
        row["attempts"] += 1
        self._journal.write_step(row)

    def _complete_wait(self, pending: list[StepRequest]) -> bool:
        """Completes the wait with the oldest signal, or else the sleep or wait that was due first."""
        rows = [row for row in _rows(pending + self._signalled_wait()) if row["kind"] in ("sleep", "wait")]
        waits = [row for row in rows if row["kind"] == "wait"]
        if signalled := [(row, found) for row in waits if (found := signals.oldest(row["name"]))]:
            row, signal = min(signalled, key=lambda pair: signals.number_of(pair[1]))
            self._journal.write_output(row, signals.take(signal))
        elif due := [row for row in rows if row.get("wakeAt", math.inf) <= now_ms()]:
            row = min(due, key=lambda row: row["wakeAt"])
            if row["kind"] == "wait":
                row["timedOut"] = True
        else:
            return False
        self._journal.finish_step(row, "completed")
        return True

    def _signalled_wait(self) -> list[StepRequest]:
        """Returns the wait with the oldest signal, in case it is not active. The caller must complete it."""
        pending = self._replay.pending
        if self._signal_names is None:
            if not pending.has_several_waits:
                return []
            self._signal_names = signals.names()
        for index, name in enumerate(self._signal_names):
            if step := pending.wait_for(name):
                del self._signal_names[index]
                return [step]
        return []

    def _check_calls(self, pending: list[StepRequest]) -> None:
        """Stalls if a call has timed out, because its outcome is unknown."""
        for step in pending:
            if not (step.call and step.row and step.wake_at):
                continue
            if "wakeAt" not in step.row:
                step.row["wakeAt"] = step.wake_at
                self._journal.write_step(step.row)
            if step.row["wakeAt"] <= now_ms():
                raise _Stall(
                    "timeout",
                    f'the step "{step.name}" has no reply: see `shardloom messages {step.call.workload}`, '
                    "also with --dead-letters. A late reply continues the run",
                )

    def _advance_bodies(self, pending: list[StepRequest]) -> _Suspension | None:
        """Runs a body, or prepares the next one, or suspends the run until a step is due."""
        bodies = [(step.row, step.body) for step in pending if step.row and step.body]
        for row, body in bodies:
            if row["status"] == "running" and self._journal.has_written:
                return _Suspension(pending)
            if row["status"] == "running":
                Attempt(self._context, self._replay, row, body).run()
                self._extend_waits()
                self._journal.has_written = True
                return None
        for row in [*(row for row, _ in bodies), *_rows(self._due_retries())]:
            if row["status"] != "running" and row.get("wakeAt", 0) <= now_ms():
                self._start_attempt(row)
        if not bodies and pending_timeouts(self._replay.loop):
            raise _Stall(
                "mistake",
                f'an asyncio timeout or sleep in `run` cannot fire during the step "{pending[0].name}", '
                "because the run leaves memory: use `step.sleep`, or the `timeout` of a step",
            )
        times = (0 if row["status"] == "running" else row.get("wakeAt", math.inf) for row in _rows(pending))
        return _Suspension(pending, min(times))

    def _due_retries(self) -> list[StepRequest]:
        return [] if self._is_compensating else self._replay.pending.due("retry", now_ms())

    def _extend_waits(self) -> None:
        """Delays the timeouts that have passed during a body, because a timely signal may be queued."""
        for row in _rows(self._replay.pending.due("wait", now_ms())):
            if not row.get("extended"):
                row["wakeAt"], row["extended"] = now_ms() + SIGNAL_GRACE_MS, True
                self._journal.write_step(row)

    def _finish(self, end: _End) -> str | None:
        if (error := end.error) is None:
            status = self._run["status"] if self._is_compensating else "completed"
            self._journal.finish(status, result=end.result)
            return None
        log.warn(f"the run failed: {trace(error)}")
        self._journal.finish("failed", error=describe(error))
        code = error.code if isinstance(error, StepError) else code_of(error)
        self._context.outcome = "rejected" if code in ("invalid", "not-found", "conflict") else "failed"
        return describe(error)

    def _store_stall(self, stall: _Stall) -> str:
        """Stores a new stall. The next turn finds the same one, and makes the timer a dead letter."""
        run, version, message = self._run, place().version, shorten(stall.message)
        is_known = "stall" in run and run["stall"]["code"] == stall.code and run.get("version") == version
        if is_known and not self._journal.has_written:
            raise Failed(f"{message}. Fix the cause, and run `shardloom workflow resume`")
        run["stall"] = {"code": stall.code, "message": message}
        run["version"] = version
        self._journal.write_run()
        self._journal.schedule(0)
        self._context.outcome = "stalled"
        return message

    def _suspend(self, suspension: _Suspension) -> None:
        run = self._run
        remove_fields(run, "stall", "pending")
        body = [step.row for step in suspension.pending if step.body and step.row][:1]
        call = [step.row for step in suspension.pending if step.call and step.row][:1]
        waits = [] if self._is_compensating else _rows(self._replay.pending.sleeps_and_waits())
        rows = sorted(waits + call, key=itemgetter("index"))
        current = next(chain(body, (row for row in rows if row["status"] == "waiting"), rows), None)
        if current:
            run["stepIndex"] = current["index"]
        if not self._is_compensating:
            status = current["status"] if current and suspension.until > 0 else "running"
            run["status"] = status if status == "sleeping" or status == "waiting" else "running"
        if len(rows + body) > 1:
            self._journal.set_pending(rows + body)
        self._journal.write_run()
        self._journal.schedule(suspension.until)


def _rows(steps: list[StepRequest]) -> list[StepStatus]:
    return [step.row for step in steps if step.row]


def _check_steps(steps: list[StepRequest]) -> None:
    for stall in filter(None, map(stall_of, _rows(steps))):
        raise _Stall(stall["code"], stall["message"])


def _divergence(missing: StepStatus) -> _Stall:
    return _Stall(
        "diverged",
        f'the journal has the step "{missing["name"]}", but this version does not reach it. Deploy the '
        "version that ran it, guard the change with step.patched, or resume the run with --skip-unreached",
    )
