"""The SQL state of one call.

The host has one SQLite connection per call, which all `Connection` objects share. Everything that concerns
an object or its transaction is stored here, so that it cannot reach a later call.
"""

from __future__ import annotations

import sqlite3
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from shardloom_call import Call

from . import host
from .statement import Kind

if TYPE_CHECKING:
    from .connection import Connection

NO_CALL = (
    "SQL is available only during a call, because each object has its own database."
    " To create tables, pass migrations to `connect`. In a test, use `with world.sql(KEY) as db:`"
)
OTHER_TASK = (
    "another task is inside a `with connection:` block, which could roll back this task's changes:"
    " do not `await` inside the block, or guard it with an asyncio.Lock"
)


@dataclass(eq=False)
class Block:
    """A `with connection:` block. Its savepoint is created by the first statement that can write."""

    connection: Connection
    savepoint: str
    has_savepoint: bool = False
    #: The message of the error that made SQLite roll back the whole transaction.
    abort_reason: str | None = None

    def check_not_aborted(self) -> None:
        if self.abort_reason is not None:
            raise sqlite3.OperationalError(
                f"an earlier error rolled back this `with` block, so catch it outside: {self.abort_reason}"
            )


#: The innermost block of the running asyncio task, or of the task that created it.
_task_block: ContextVar[Block | None] = ContextVar("sql_block", default=None)


class Session:
    def __init__(self, call: Call) -> None:
        self._call = call
        #: The connection that opened the current SQL transaction, or None if there is no transaction.
        self.owner: Connection | None = None
        #: The connections that have written outside their own transaction since their last `commit`.
        self.irreversible_writers: set[Connection] = set()
        self._blocks: list[Block] = []

    @staticmethod
    def current() -> Session:
        """Returns the session of the running call, and creates it on first use."""
        call = Call.current
        if call is None:
            raise sqlite3.ProgrammingError(NO_CALL)
        if call.sql_session is None:
            call.sql_session = Session(call)
        return cast(Session, call.sql_session)

    @staticmethod
    def existing() -> Session | None:
        return None if Call.current is None else cast("Session | None", Call.current.sql_session)

    def check_access(self, writes: bool) -> None:
        if self._call.check_sql is not None:
            self._call.check_sql(writes)

    def check_committed(self) -> None:
        if self.owner is not None:
            raise sqlite3.ProgrammingError("an SQL transaction is still open: call commit() or rollback()")

    def execute(
        self, connection: Connection, kind: Kind, text: str, values: list[Any], names: list[str]
    ) -> Any:
        """Runs a statement within the transaction and savepoints that the connection and blocks require."""
        writes = kind in ("dml", "script", "other")
        self.check_access(writes or kind == "setting")
        if kind not in ("read", "end"):
            self._check_task()
            for block in self._blocks:
                block.check_not_aborted()
            if self.owner is None and kind == "begin" and self._blocks:
                # The outermost savepoint starts the transaction, so a BEGIN after it would fail.
                text = ""
            elif self.owner is None and connection._begins_implicitly(kind):
                self._run(connection, "begin", "BEGIN", [], [])
            self._create_savepoints()
        result = self._run(connection, kind, text, values, names)
        if writes and self.owner is not connection:
            self.irreversible_writers.add(connection)
        return result

    def commit(self, connection: Connection) -> None:
        for block in self._blocks:
            block.check_not_aborted()
        if self.owner is connection:
            self._check_task()
            self._control(connection, "COMMIT")
        self.irreversible_writers.discard(connection)

    def rollback(self, connection: Connection) -> None:
        """Rolls back the connection's own transaction."""
        self._check_task()
        self._control(connection, "ROLLBACK")
        self.irreversible_writers.discard(connection)

    def has_block(self, connection: Connection) -> bool:
        return any(block.connection is connection for block in self._blocks)

    def enter_block(self, connection: Connection) -> None:
        self._check_task()
        self._blocks.append(Block(connection, f"_shardloom_block_{len(self._blocks)}"))
        _task_block.set(self._blocks[-1])

    def exit_block(self, has_failed: bool) -> None:
        block = _task_block.get()
        if block is None or block not in self._blocks:
            if has_failed:
                return
            raise sqlite3.ProgrammingError("this `with` block outlived its call or its enclosing block")
        depth = self._blocks.index(block)
        try:
            if has_failed:
                self._undo(block)
            else:
                self._release(block, self._blocks[depth + 1 :])
        finally:
            del self._blocks[depth:]
            _task_block.set(self._blocks[-1] if self._blocks else None)

    def _release(self, block: Block, unfinished: list[Block]) -> None:
        block.check_not_aborted()
        # A task that was started inside the block may still be inside one of its own.
        if unfinished:
            self._undo(unfinished[0])
        if not block.has_savepoint:
            return
        try:
            self._control(block.connection, f"RELEASE {block.savepoint}")
        except sqlite3.Error:
            # A deferred constraint that fails leaves the transaction open.
            self._undo(block)
            raise

    def _undo(self, block: Block) -> None:
        if block.has_savepoint:
            self._control(block.connection, f"ROLLBACK TO {block.savepoint}; RELEASE {block.savepoint}")

    def _create_savepoints(self) -> None:
        for block in self._blocks:
            if not block.has_savepoint:
                self._run(block.connection, "savepoint", f"SAVEPOINT {block.savepoint}", [], [])
                block.has_savepoint = True

    def _check_task(self) -> None:
        if self._blocks and self._blocks[-1] is not _task_block.get():
            raise sqlite3.ProgrammingError(OTHER_TASK)

    def _control(self, connection: Connection, text: str) -> None:
        self.check_access(False)
        self._run(connection, "end", text, [], [])

    def _run(self, connection: Connection, kind: Kind, text: str, values: list[Any], names: list[str]) -> Any:
        try:
            result = host.execute(connection._migrations(), text, values, names)
        except sqlite3.Error as error:
            self._track_transaction(connection, str(error))
            raise
        if kind in ("begin", "savepoint", "end", "script"):
            self._track_transaction(connection, None)
        return result

    def _track_transaction(self, connection: Connection, error: str | None) -> None:
        if host.in_transaction():
            self.owner = self.owner or connection
            return
        self.owner = None
        for block in self._blocks:
            if block.has_savepoint:
                block.has_savepoint, block.abort_reason = False, error
