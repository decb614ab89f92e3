"""The base class of workflows."""

from __future__ import annotations

import inspect
import uuid
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, ClassVar, Literal, ParamSpec, Protocol, cast

from .. import state, timers
from ..classes.codec import decode, encode
from ..classes.context import context_of
from ..classes.durable import Durable
from ..classes.duration import Duration, duration_ms
from ..classes.events import Event
from ..classes.methods import Exposure, call, expose, query
from ..classes.schema import Converter, converter, read_json
from ..classes.signature import Arguments, Signature
from ..classes.step_call import REPLY_METHOD
from ..failure import Conflict, Invalid, NotFound
from ..where import place
from . import signals as pending_signals
from .calls import receive_reply
from .errors import VALUE_BYTES_MAX
from .journal import COMPENSATE_METHOD, INPUT, STATUS_EVENT, TIMER, TURN_METHOD, Journal, now_ms
from .replay import REPLAYED_STEPS_MAX, STEPS_MAX, Replay
from .resume import resume
from .rows import RunStatus
from .step import Step, check_name
from .turn import OUTSIDE_STEP, Turn

P = ParamSpec("P")

#: Pending signals per run. Each step can take one.
SIGNALS_MAX = STEPS_MAX
#: Bytes of JSON in a signal. One turn can move `WAITS_PER_TURN_MAX` signals to its steps' outputs.
SIGNAL_BYTES_MAX = 64 << 10
#: Parsing a token stream takes CPU time, and so does replay. A step can change 1,000 rows besides the
#: journal, and the same turn may delete all pending signals.
LIMITS = {"deadline_ms": 30_000, "changes": 4000}


class _Runnable(Protocol[P]):
    """Gives `start` the parameters of `run`."""

    def run(self, step: Step, /, *args: P.args, **kwargs: P.kwargs) -> Any: ...


class _StartSignature(Signature):
    """Validates the arguments of `run`, but leaves them as JSON values, which `start` stores."""

    def read_arguments(self, body: bytes) -> Arguments:
        super().read_arguments(body)
        values = decode(body.strip() or b"[]")
        return (values if isinstance(values, list) else [values]), {}


class Workflow(Durable, timeout="15m", limits=LIMITS):
    """Each key is one run. A subclass defines `async def run(self, step, ...)`."""

    #: Published whenever the run's status or current step changes.
    status_changed = Event[RunStatus](STATUS_EVENT)

    _shardloom_reserved_prefix = TIMER
    _shardloom_retention_ms: ClassVar[int | None] = None
    _shardloom_signals: ClassVar[Mapping[str, Converter] | None] = None
    _shardloom_early_signals_ms: ClassVar[int] = 0
    _shardloom_run: ClassVar[Signature]
    #: A resident object continues it in the next turn.
    _shardloom_replay: Replay | None = None

    def __init_subclass__(
        cls,
        *,
        retention: Duration | None = None,
        signals: Mapping[str, Any] | None = None,
        strict: Literal[True] = True,
        early_signals: Duration | None = None,
        resident: bool | None = None,
        timeout: Duration | None = None,
        limits: Mapping[str, int] | None = None,
        **unknown: None,
    ) -> None:
        """`retention` erases a run that long after it has finished. By default, it stays.

        `signals` maps each signal's name to its type. `signal` then rejects other names and values.
        `early_signals` keeps signals for that long before `start`. `resident` continues `run` instead of
        replaying it. `strict` has no effect.
        """
        duration = (str, int, float, timedelta)
        keywords: dict[str, Any] = dict(retention=duration, early_signals=duration, signals=dict)
        for name, kinds in keywords.items():
            if isinstance(vars(cls).get(name), kinds):
                raise TypeError(
                    f"`{name}` is a class keyword: write `class {cls.__name__}(Workflow, {name}=...)`"
                )
        super().__init_subclass__(resident=resident, timeout=timeout, limits=limits, **unknown)
        if not strict:
            raise TypeError(f"{cls.__name__} sets strict=False, but every workflow is strict: remove it")
        if early_signals is not None:
            cls._shardloom_early_signals_ms = duration_ms(early_signals, "early_signals")
        if retention is not None:
            cls._shardloom_retention_ms = duration_ms(retention, "retention")
        if signals is not None:
            cls._shardloom_signals = _signal_converters(cls.__name__, signals)

    async def run(self, step: Step, /, *args: Any, **kwargs: Any) -> Any:
        """The workflow.

        It is replayed for each step, so it must depend only on its input and step results.
        """
        raise NotImplementedError

    @call
    def start(self: _Runnable[P], /, *args: P.args, **kwargs: P.kwargs) -> RunStatus:
        """Starts the run with the arguments of `run`.

        Repeating it has no effect; other input is a Conflict.
        """
        workflow = cast(Workflow, self)
        journal = workflow._shardloom_journal("start", writes=True)
        data = workflow._shardloom_run.write_arguments(args, kwargs)
        if journal:
            if not _is_same_input(workflow._shardloom_run, state.get(INPUT) or b"[]", data):
                raise Conflict(f'the run "{workflow.key}" was already started with other input')
            journal.restore_timer()
            return journal.status()
        if len(data) > VALUE_BYTES_MAX:
            raise Invalid(f"the input is {len(data)} bytes of JSON; the limit is {VALUE_BYTES_MAX}")
        now = now_ms()
        journal = Journal(
            {"id": str(uuid.uuid4()), "status": "running", "startedAt": now, "updatedAt": now}, None
        )
        journal.run["version"] = place().version
        state.set(INPUT, data)
        journal.write_run()
        journal.schedule(0)
        return journal.status()

    @call
    def signal(self, name: str, value: Any = True) -> bool:
        """Queues a value for `step.wait_for(name)`. Returns false if the run has finished."""
        early_ms = self._shardloom_early_signals_ms
        journal = self._shardloom_journal("signal", True) if early_ms else self._shardloom_started("signal")
        data = encode(value, f'the signal "{name}"')
        try:
            check_name(name, "signal")
        except ValueError as error:
            raise Invalid(str(error)) from None
        if (signals := self._shardloom_signals) is not None:
            if name not in signals:
                raise Invalid(f'there is no signal "{name}". The signals are: {", ".join(signals)}')
            try:
                read_json(data, signals[name], f'the signal "{name}"')
            except TypeError as error:
                raise Invalid(str(error)) from None
        if len(data) > SIGNAL_BYTES_MAX:
            raise Invalid(f"the signal is {len(data)} bytes of JSON; the limit is {SIGNAL_BYTES_MAX}")
        if journal and journal.is_finished:
            return False
        if pending_signals.count() >= SIGNALS_MAX:
            raise Conflict(
                f"the run already has {SIGNALS_MAX} pending signals, which is as many as a run can take"
            )
        if journal and journal.expire_waits():
            self._shardloom_drop_replay()
        pending_signals.append(name, data)
        if journal is None:
            timers.set(TIMER, TURN_METHOD, after=early_ms / 1000)
        # After a deploy, the code may wait for another name than the journal shows.
        elif journal.run["status"] == "waiting" or "pending" in journal.run:
            journal.schedule(0)
        else:
            journal.restore_timer()
        return True

    @call(interrupts=True)
    def cancel(self, reason: str | None = None) -> bool:
        """Stops the run, even during a step, and compensates it. Returns false if it had finished."""
        journal = self._shardloom_started("cancel")
        if journal.is_finished:
            return False
        self._shardloom_drop_replay()
        journal.finish("cancelled", error=reason)
        return True

    @query(events="*")
    def status(self) -> RunStatus | None:
        """Returns None before `start`. A subscriber gets all events of the class."""
        journal = self._shardloom_journal("status", writes=False)
        return journal.status() if journal else None

    def _shardloom_resume(self, options: dict[str, bool] | None = None) -> bool:
        journal = self._shardloom_started("resume")
        self._shardloom_drop_replay()
        return resume(journal, (options or {}).get("skipUnreached", False))

    def _shardloom_reply(self, ticket: str, outcome: dict[str, Any]) -> None:
        if (journal := self._shardloom_journal("a reply", writes=True)) and self.sender:
            replay = self._shardloom_replay
            index = receive_reply(replay.journal if replay else journal, self.sender, ticket, outcome)
            if replay is None or index is None or replay.pending.call(index) is None:
                self._shardloom_drop_replay()

    def _shardloom_turn(self) -> str | None:
        journal, context = self._shardloom_journal("a turn", writes=True), context_of(self)
        if journal is None or not journal.is_active:
            if journal is None:
                pending_signals.clear()
            elif self._shardloom_retention_ms is not None:
                # A deploy may have extended the retention since the timer was set.
                if now_ms() < (due := journal.run["updatedAt"] + self._shardloom_retention_ms):
                    journal.schedule(due)
                else:
                    self.erase()
            return None
        replay, signature = self._shardloom_replay, self._shardloom_run
        if replay is None:
            args, kwargs = signature.read_arguments(state.get(INPUT) or b"")
            if context.journal:
                journal.take_steps_of(context.journal)
            replay = self._shardloom_replay = Replay(journal, is_repeated=context.journal is not None)
            step = Step(replay, self._shardloom_signals or {})
            replay.start(lambda: self.run(step, *args, **kwargs))
        can_continue = False
        try:
            reason = Turn(context, replay, signature.write_result).execute()
            can_continue = not context.is_stale and context.is_resident
            context.wants_promotion = not context.is_stale and len(replay.journal.steps) > REPLAYED_STEPS_MAX
            context.close = self._shardloom_drop_replay
            return reason
        finally:
            if not can_continue:
                self._shardloom_drop_replay()
            is_healthy = replay.journal.is_active and "stall" not in replay.journal.run
            context.journal = replay.journal if is_healthy else None

    def _shardloom_compensate(self) -> str | None:
        """An older SDK lacks this method, and so cannot take the run for a finished one."""
        return self._shardloom_turn()

    expose(_shardloom_resume, Exposure("call", name="$resume", authorized_as=("start", "cancel")))
    expose(_shardloom_turn, Exposure("internal", name=TURN_METHOD))
    expose(_shardloom_compensate, Exposure("internal", name=COMPENSATE_METHOD))
    expose(_shardloom_reply, Exposure("internal", name=REPLY_METHOD))

    def _shardloom_drop_replay(self) -> None:
        """Makes the next turn replay `run` on a new object."""
        context, replay, self._shardloom_replay = context_of(self), self._shardloom_replay, None
        context.is_stale, context.journal = True, None
        if replay:
            context.blocked = OUTSIDE_STEP
            replay.close()
            context.blocked = None

    def _shardloom_journal(self, operation: str, writes: bool) -> Journal | None:
        context = context_of(self)
        if (
            context.request
            and context.request.method in (TURN_METHOD, COMPENSATE_METHOD)
            and operation in ("start", "signal", "cancel")
        ):
            raise RuntimeError(
                f"a run cannot call its own {operation}: use `self.send`, or return from `run`"
            )
        (context.check_write if writes else context.check_read)(operation)
        return Journal.load(self._shardloom_retention_ms)

    def _shardloom_started(self, operation: str) -> Journal:
        journal = self._shardloom_journal(operation, writes=True)
        if journal is None:
            raise NotFound(f'the run "{self.key}" has not been started')
        return journal

    @classmethod
    def _shardloom_signature(cls, name: str, function: Callable[..., Any]) -> Signature:
        if name != "start":
            return Signature(name, function)
        run = cls.run
        # A decorated `run` is not a coroutine function.
        if (
            run is Workflow.run
            or not inspect.iscoroutinefunction(run)
            or len(inspect.signature(run).parameters) < 2
        ):
            raise TypeError("a workflow must define `async def run(self, step, ...)`, without a decorator")
        cls._shardloom_run = Signature("run", run, skip=2)
        if function is not Workflow.start:
            return Signature(name, function)
        return _StartSignature(name, run, skip=2, returns=RunStatus)


def _signal_converters(class_name: str, signals: Mapping[str, Any]) -> dict[str, Converter]:
    if not isinstance(signals, Mapping):
        raise TypeError(f'{class_name}: signals must map names to types, such as {{"approved": bool}}')
    converters = {}
    for name, annotation in signals.items():
        try:
            check_name(name, "signal")
            converters[name] = converter(annotation)
        except (TypeError, ValueError) as error:
            raise TypeError(f"{class_name}: the signal {name!r}: {error}") from None
    return converters


def _is_same_input(run: Signature, stored: bytes, given: bytes) -> bool:
    """An omitted argument or field equals its default."""
    if _is_equal(decode(stored), decode(given)):
        return True
    try:
        first, second = (decode(run.write_arguments(*run.read_arguments(each))) for each in (stored, given))
    except (Invalid, TypeError):
        # The stored input is for another version, or a default is not JSON.
        return False
    return _is_equal(first, second)


def _is_equal(first: Any, second: Any) -> bool:
    """Compares JSON values. Unlike `==`, it distinguishes `true` from 1."""
    if isinstance(first, list) and isinstance(second, list):
        return len(first) == len(second) and all(map(_is_equal, first, second))
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(_is_equal(first[key], second[key]) for key in first)
    return bool(first == second) and isinstance(first, bool) == isinstance(second, bool)
