"""One attempt of a step's body, and the decision what happens to the step after it."""

from __future__ import annotations

import asyncio
import inspect
from dataclasses import dataclass
from typing import Any

import shardloom_log as log
from shardloom_call import Call

from ..classes.context import Context
from ..classes.sockets import store_socket_data
from ..classes.step_call import code_of, discard, is_decision, is_host_error
from ..failure import Failure
from .errors import cause_of, chain_of, check_size, describe, trace
from .journal import now_ms
from .replay import Replay, StepBody
from .rows import StepStatus
from .tasks import abandon_tasks, finish_requests, pending_timeouts

#: Attempts of a step that are not counted because the node had no free connection. A limit ends the step.
DEFERRALS_MAX = 20


@dataclass
class Attempt:
    context: Context
    replay: Replay
    #: It must be committed as `running`.
    row: StepStatus
    body: StepBody

    def run(self) -> None:
        """Runs the body, and stores the step as completed, failed, retrying or stalled."""
        replay, row = self.replay, self.row
        outcome = replay.loop.run_until_complete(self._supervise())
        if outcome is None:
            self._discard()
            if replay.end and replay.end[1] is None:
                replay.stop(f'run returned before the step "{row["name"]}" finished: `await` every step')
            if replay.stall:
                # Otherwise the next turn would run the body again, only to find the same mistake.
                replay.journal.stall_step(row, replay.stall)
            return
        result, error = outcome
        if error is not None:
            return self._fail(error)
        try:
            subject = f'the result of the step "{row["name"]}"'
            replay.journal.write_output(row, check_size(self.body.encode(result), subject))
        except (TypeError, Failure) as invalid:
            return self._fail(invalid, is_mistake=not is_host_error(invalid))
        replay.journal.finish_step(row, "completed")

    async def _supervise(self) -> tuple[Any, BaseException | None] | None:
        """Returns None if `run` has ended or stalled during the body."""
        replay, loop, timeout_ms = self.replay, self.replay.loop, self.body.timeout_ms
        others, timeouts, change = asyncio.all_tasks(), pending_timeouts(loop), replay.changed()
        replay.running = self.row
        task = self.body.variables.run(loop.create_task, self._execute())
        waits: list[asyncio.Future[Any]] = [task, change]
        await asyncio.wait(waits, timeout=timeout_ms / 1000, return_when=asyncio.FIRST_COMPLETED)
        replay.running, replay.is_closing = None, True
        self.context.blocked = "is not allowed after the step has ended"
        abandon_tasks(keep=others)
        replay.is_closing, self.context.blocked = False, None
        for timeout in pending_timeouts(loop) - timeouts:
            timeout.cancel()
        if change.done():
            return None
        if task.done():
            return task.result()
        return None, TimeoutError(f"the attempt did not finish within {timeout_ms} ms")

    async def _execute(self) -> tuple[Any, BaseException | None]:
        try:
            result = self.body.run()
            if inspect.isawaitable(result):
                result = await result
            # The body's other tasks are abandoned after this, so a request of theirs would be lost.
            await finish_requests(self.replay.loop)
            store_socket_data(self.context)
            # Otherwise the host would fail the whole turn, and the attempt would not count.
            if Call.current and Call.current.sql_session:
                Call.current.sql_session.check_committed()
            return result, None
        except (Exception, asyncio.CancelledError) as error:
            return None, error

    def _discard(self) -> None:
        discard()
        self.context.socket_data.clear()
        self.context.is_stale = True

    def _fail(self, error: BaseException, is_mistake: bool = False) -> None:
        self._discard()
        row, body = self.row, self.body
        log.warn(f'attempt {row["attempts"]} of the step "{row["name"]}" failed: {trace(error)}')
        row["error"] = describe(error)
        codes = [getattr(link, "code", None) for link in chain_of(error)]
        attempts, is_final = row["attempts"] - row.get("earlierAttempts", 0), is_decision(error)
        message = f'step "{row["name"]}" failed {attempts} time(s): {row["error"]}'
        if is_mistake:
            self._stall("mistake", row["error"])
        elif "connection-limit-reached" in codes and row.get("deferrals", 0) < DEFERRALS_MAX:
            row["deferrals"] = row.get("deferrals", 0) + 1
            row["attempts"] -= 1
            self._retry_after(body.backoff_ms)
        elif not is_final and attempts <= body.retries:
            self._retry_after(body.backoff_ms * 2 ** (attempts - 1))
        elif row["kind"] == "compensation":
            self._stall("compensation", message)
        elif not is_final and any(map(is_host_error, chain_of(error))):
            self._stall("host", message)
        elif not is_final and not body.has_own_retries:
            self._stall("retries", message)
        else:
            row["code"], row["cause"] = code_of(error) if is_final else "retries", cause_of(error)
            self.replay.journal.finish_step(row, "failed")

    def _stall(self, code: str, message: str) -> None:
        self.replay.journal.stall_step(self.row, {"code": code, "message": message})

    def _retry_after(self, delay_ms: int) -> None:
        self.row["status"] = "retrying"
        self.row["wakeAt"] = now_ms() + min(delay_ms, self.body.max_backoff_ms)
        self.replay.journal.write_step(self.row)
