"""One turn of a run: replays the journal, executes at most one step body, and suspends or finishes."""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn, TypeVar
from urllib.parse import quote

import shardloom_log as log
from shardloom_call import Call
from wit_world.imports import transaction

from ..classes.context import Context
from ..classes.host_block import REQUESTS, blocked
from ..classes.sockets import store_socket_data
from ..failure import Failed, Failure
from ..questions import AskError
from .journal import ERROR_CHARS_MAX, Journal, RunState, StepKind, StepStatus, now_ms
from .tasks import abandon_tasks, pending_timeouts, turn_loop

T = TypeVar("T")

#: Steps per run. Each turn replays all earlier steps.
STEPS_MAX = 1000
#: Sleeps and waits that one turn completes, so that its writes fit into a transaction.
WAITS_PER_TURN_MAX = 100
#: Bytes of JSON in the input, a step's result or the run's result. Each turn parses them again.
VALUE_BYTES_MAX = 1 << 20
#: Attempts of a step that are not counted because the node had no free connection. A limit ends the step.
DEFERRALS_MAX = 20

#: Errors that Python raises for a mistake in the code. They stall a run that has steps, because a deploy can
#: fix them, and a new run would repeat those steps.
BUGS = (AttributeError, ImportError, LookupError, NameError, TypeError)

OUTSIDE_STEP = "is not allowed in `run` outside a step, because `run` is replayed: move it into `step.do`"


class StepError(Exception):
    """A step has failed for good. `run` can catch this to compensate."""

    def __init__(self, step: str, reason: str) -> None:
        super().__init__(f'step "{step}" failed: {reason}')
        #: The step's name.
        self.step = step
        #: The error of its last attempt, such as `ValueError: no stock`.
        self.reason = reason


@dataclass(frozen=True)
class RetryPolicy:
    retries: int
    backoff_ms: int
    max_backoff_ms: int
    timeout_ms: int


class _Suspension(Exception):
    """Ends the turn. It never reaches the workflow's code."""

    def __init__(self, step: StepStatus, status: RunState, wake_at: int | None) -> None:
        self.step, self.status, self.wake_at = step, status, wake_at


class Turn:
    _loop: asyncio.AbstractEventLoop
    _ended: asyncio.Future[None]

    def __init__(self, context: Context, journal: Journal) -> None:
        self._context = context
        self._journal = journal
        self._rows = {(row["name"], row["count"]): row for row in journal.steps}
        self._counts: Counter[str] = Counter()
        #: The name of the step that has started and not finished.
        self._unfinished: str | None = None
        #: The step whose body is running.
        self._running: StepStatus | None = None
        self._request_block = ExitStack()
        self._has_written_step = False
        #: The number of sleeps and waits that this turn has completed.
        self._waits = 0
        #: The timeouts that the step's body has left behind.
        self._body_timeouts: set[asyncio.TimerHandle] = set()
        #: Stores the turn's outcome, after the workflow's code is gone.
        self._conclude: Callable[[], None] | None = None
        #: The status of the run, if the outcome is a suspension.
        self._suspended_as: RunState | None = None
        #: Whether the outcome is final, and the remaining coroutines are being closed.
        self._is_closed = False
        #: The coroutine of the last step, which `run` may not have awaited.
        self._coroutine: Coroutine[Any, Any, Any] | None = None

    def execute(self, run: Callable[[], Awaitable[Any]], encode_result: Callable[[Any], bytes]) -> None:
        self._leave_body()
        with self._request_block, turn_loop() as self._loop:
            self._ended = self._loop.create_future()
            self._loop.create_task(self._replay(run, encode_result))
            try:
                self._loop.run_until_complete(self._ended)
                self._check_timeouts()
            finally:
                self._is_closed = True
                self._context.blocked = OUTSIDE_STEP
        if self._coroutine:
            self._coroutine.close()
        if self._running:
            self._discard()
        assert self._conclude
        self._conclude()

    def _check_timeouts(self) -> None:
        """Fails a run that relies on asyncio to end a sleep or a wait."""
        is_idle = self._suspended_as in ("sleeping", "waiting")
        if is_idle and pending_timeouts(self._loop) - self._body_timeouts:
            self._fail(
                f'an asyncio timeout or sleep in `run` cannot fire during the step "{self._unfinished}", '
                "because the run leaves memory: use `step.sleep`, or the `timeout` of a step"
            )

    async def _replay(self, run: Callable[[], Awaitable[Any]], encode_result: Callable[[Any], bytes]) -> None:
        has_returned = False
        try:
            value = await run()
            has_returned = True
            result = check_size(encode_result(value), "the result of run")
        except (Exception, asyncio.CancelledError) as error:
            if self._conclude:
                return
            if isinstance(error, BUGS) and self._rows and self._unfinished is None and not has_returned:
                self._stall(error)
            else:
                log.warn(f"the run failed: {_trace(error)}")
                self._end(partial(self._journal.finish, "failed", error=_describe(error)))
            return
        if self._conclude:
            return
        if self._unfinished is None:
            self._end(partial(self._journal.finish, "completed", result=result))
        else:
            self._fail(f'run returned before the step "{self._unfinished}" finished: `await` every step')

    def _stall(self, bug: BaseException) -> None:
        """Makes the timer a dead letter. If that would lose writes, leaves it to the next turn."""
        if self._has_written_step:
            self._end(partial(self._journal.suspend, None, "running", 0))
            return
        log.warn(f"a turn failed: {_trace(bug)}")
        message = f"run raised {_describe(bug)}. Deploy a fix or roll back, and then retry the timer"
        self._end(partial(_raise, Failed(message)))

    def start(
        self,
        name: str,
        kind: StepKind,
        advance: Callable[[StepStatus], Awaitable[None]],
        read: Callable[[bytes | None], T],
    ) -> Awaitable[T]:
        """Starts a step immediately, so that overlapping steps are detected in a replay too.

        `advance` acts on an unfinished row. `read` converts the output.
        """
        identity = name, self._counts[name]
        if self._unfinished is not None:
            self._fail(
                f'the step "{name}" started before "{self._unfinished}" finished: '
                "`await` one step at a time, and do not nest steps"
            )
        elif identity not in self._rows and len(self._rows) >= STEPS_MAX:
            self._fail(f"a run can have at most {STEPS_MAX} steps: continue in a new run")
        self._counts[name] += 1
        self._unfinished = name
        if self._conclude or self._is_closed:
            return self._loop.create_future()
        self._coroutine = self._step(identity, kind, advance, read)
        return self._coroutine

    async def _step(
        self,
        identity: tuple[str, int],
        kind: StepKind,
        advance: Callable[[StepStatus], Awaitable[None]],
        read: Callable[[bytes | None], T],
    ) -> T:
        if self._conclude:
            await self._never()
        row = self._rows.get(identity) or self._new_row(*identity, kind)
        try:
            if row["kind"] != kind:
                self._require_clean_turn(row)
                raise Failed(
                    f'the step "{row["name"]}" is a {kind} in this version, but a {row["kind"]} in the '
                    "journal: rename the step, or roll back the deploy"
                )
            if row["status"] not in ("completed", "failed"):
                await advance(row)
        except _Suspension as suspension:
            self._suspended_as = suspension.status
            self._end(partial(self._journal.suspend, suspension.step, suspension.status, suspension.wake_at))
        except Exception as error:
            # The journal is at fault, so `run` must not see the error.
            self._end(partial(_raise, error))
        if self._conclude:
            await self._never()
        self._unfinished = None
        if row["status"] == "failed":
            raise StepError(row["name"], row.get("error", ""))
        return read(self._journal.output(row))

    async def do(
        self, body: Callable[[], Any], encode: Callable[[Any], bytes], policy: RetryPolicy, row: StepStatus
    ) -> None:
        if row["attempts"] == 0 or row["status"] == "retrying":
            if row.get("wakeAt", 0) > now_ms():
                raise _Suspension(row, "running", row["wakeAt"])
            row["status"] = "running"
            row["attempts"] += 1
            row.pop("wakeAt", None)
            self._write(row)
        self._require_clean_turn(row)
        self._running, self._context.blocked = row, None
        self._request_block.close()
        others, timeouts = asyncio.all_tasks(), pending_timeouts(self._loop)
        attempt = self._loop.create_task(_attempt(body, self._context))
        await asyncio.wait([attempt], timeout=policy.timeout_ms / 1000)
        if self._conclude:
            return
        self._leave_body()
        abandon_tasks(keep=others)
        self._body_timeouts = pending_timeouts(self._loop) - timeouts
        self._running = None
        timeout = TimeoutError(f"the attempt did not finish within {policy.timeout_ms} ms")
        result, error = attempt.result() if attempt.done() else (None, timeout)
        if error is not None:
            self._record_failure(row, error, policy, is_final=_is_permanent(error))
            return
        try:
            self._complete(row, check_size(encode(result), f'the result of the step "{row["name"]}"'))
        except (TypeError, Failure) as invalid:
            self._record_failure(row, invalid, policy, is_final=True)

    async def sleep(self, wake_at: int, row: StepStatus) -> None:
        is_new = "wakeAt" not in row
        if row.setdefault("wakeAt", wake_at) <= now_ms():
            self._complete_wait(row, b"")
            return
        if is_new:
            self._write(row)
        raise _Suspension(row, "sleeping", row["wakeAt"])

    async def wait(self, wake_at: int | None, row: StepStatus) -> None:
        is_new = (row["name"], row["count"]) not in self._rows
        if is_new and wake_at is not None:
            row["wakeAt"] = wake_at
        if (signal := self._journal.take_signal(row["name"])) is not None:
            self._complete_wait(row, signal)
        elif "wakeAt" in row and row["wakeAt"] <= now_ms():
            row["timedOut"] = True
            self._complete_wait(row, b"")
        else:
            if is_new:
                self._write(row)
            raise _Suspension(row, "waiting", row.get("wakeAt"))

    def _leave_body(self) -> None:
        self._context.blocked = OUTSIDE_STEP
        self._request_block.enter_context(blocked(REQUESTS, f"an HTTP request {OUTSIDE_STEP}"))

    def running(self, member: str) -> StepStatus:
        if self._running is None:
            raise RuntimeError(f"step.{member} is available only inside the body of `step.do`")
        return self._running

    def key(self) -> str:
        row = self.running("key")
        # The characters that JavaScript's encodeURIComponent keeps.
        name = quote(row["name"], safe="!'()*")
        return f"{self._journal.run['id']}:{name}:{row['count']}"

    def _record_failure(
        self, row: StepStatus, error: BaseException, policy: RetryPolicy, is_final: bool
    ) -> None:
        self._discard()
        log.warn(f'attempt {row["attempts"]} of the step "{row["name"]}" failed: {_trace(error)}')
        row["error"] = _describe(error)
        if _is_connection_limit(error) and row.get("deferrals", 0) < DEFERRALS_MAX:
            row["deferrals"] = row.get("deferrals", 0) + 1
            row["attempts"] -= 1
            delay = policy.backoff_ms
        elif is_final or row["attempts"] > policy.retries:
            row["status"] = "failed"
            self._write(row)
            return
        else:
            delay = min(policy.backoff_ms * 2 ** (row["attempts"] - 1), policy.max_backoff_ms)
        row["status"], row["wakeAt"] = "retrying", now_ms() + delay
        self._write(row)
        raise _Suspension(row, "running", row["wakeAt"])

    def _new_row(self, name: str, count: int, kind: StepKind) -> StepStatus:
        return {
            "index": len(self._rows),
            "name": name,
            "count": count,
            "kind": kind,
            "status": "running" if kind == "do" else "sleeping" if kind == "sleep" else "waiting",
            "attempts": 0,
            "startedAt": now_ms(),
        }

    def _complete(self, row: StepStatus, output: bytes) -> None:
        if output:
            self._journal.write_output(row, output)
        row["status"] = "completed"
        row.pop("error", None)
        self._write(row)

    def _complete_wait(self, row: StepStatus, output: bytes) -> None:
        self._complete(row, output)
        self._waits += 1
        if self._waits == WAITS_PER_TURN_MAX:
            raise _Suspension(row, "running", 0)

    def _write(self, row: StepStatus) -> None:
        if (row["name"], row["count"]) not in self._rows:
            self._rows[row["name"], row["count"]] = row
            self._journal.steps.append(row)
        self._journal.write_step(row)
        self._has_written_step = True

    def _require_clean_turn(self, row: StepStatus) -> None:
        """Commits the journal's changes first, because a failed body or a rejection would discard them."""
        if self._has_written_step:
            raise _Suspension(row, "running", 0)

    def _discard(self) -> None:
        transaction.discard()
        self._context.socket_data.clear()
        if Call.current:
            Call.current.sql_session = None

    def _end(self, conclude: Callable[[], None]) -> None:
        """The first outcome counts."""
        if self._conclude or self._is_closed:
            return
        self._conclude = conclude
        if not self._ended.done():
            self._ended.set_result(None)

    def _fail(self, message: str) -> None:
        """Fails the run without an exception that it could catch. This overrides a pending suspension."""
        if self._suspended_as and not self._is_closed:
            self._conclude = self._suspended_as = None
        self._end(partial(self._journal.finish, "failed", error=f"Error: {message}"))

    async def _never(self) -> None:
        await self._loop.create_future()


def check_size(data: bytes, subject: str) -> bytes:
    if len(data) > VALUE_BYTES_MAX:
        raise TypeError(f"{subject} is {len(data)} bytes of JSON; the limit is {VALUE_BYTES_MAX}")
    return data


async def _attempt(body: Callable[[], Any], context: Context) -> tuple[Any, BaseException | None]:
    try:
        result = body()
        if inspect.isawaitable(result):
            result = await result
        store_socket_data(context)
        # Otherwise the host would fail the whole turn, and the attempt would not count.
        if Call.current and Call.current.sql_session:
            Call.current.sql_session.check_committed()
        return result, None
    except (Exception, asyncio.CancelledError) as error:
        return None, error


def _raise(error: Exception) -> NoReturn:
    raise error


def _describe(error: BaseException) -> str:
    return _well_formed(f"{type(error).__name__}: {error}"[:ERROR_CHARS_MAX])


def _trace(error: BaseException) -> str:
    return _well_formed(log.described(error)) if isinstance(error, Exception) else _describe(error)


def _well_formed(text: str) -> str:
    """Replaces unpaired surrogates, which the log and other JSON parsers reject."""
    return text.encode(errors="replace").decode()


def _is_permanent(error: BaseException) -> bool:
    """Failed requests and queries are a `Failure` too, but another attempt may succeed."""
    if isinstance(error, AskError):
        return error.code != "failed"
    # Importing FetchError would add wasi:http to every workflow.
    fetch_error = getattr(sys.modules.get("shardloom_guest.fetch"), "FetchError", ())
    return isinstance(error, Failure) and not isinstance(error, fetch_error)


def _is_connection_limit(error: BaseException | None) -> bool:
    seen = set()
    while error is not None and id(error) not in seen:
        if getattr(error, "code", None) == "connection-limit-reached":
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
