"""The pipe to `shardloom test-host`, which keeps the state of a test by the rules of a cluster."""

from __future__ import annotations

import atexit
import os
import select
import subprocess
from pathlib import Path

SDK = Path(__file__).resolve().parent
#: Seconds that an answer is waited for. One takes less than a millisecond, so only a process that hangs meets this.
ANSWER_WAIT_MAX = 60.0
#: Seconds to wait for an SQL statement. The first one compiles SQLite, which can take a minute on a busy machine.
SQL_WAIT_MAX = 600.0
#: Bytes that are read at once: what a pipe holds.
READ_BYTES = 1 << 16
SILENT = "the test host is not responding: check that the shardloom binary in SHARDLOOM_BIN or PATH matches this SDK's version"

Value = bytes | str | int | None


class Declined(Exception):
    """The host does not take what a handler asks for: `case` is as the interfaces name it."""

    def __init__(self, case: str, values: list[bytes | None]) -> None:
        self.case = case
        self.values = values
        self.words = text(values[-1])
        super().__init__(f"{case}: {self.words}")


class Pipe:
    """One process for all tests; it ends with this one."""

    def __init__(self) -> None:
        self._program = _program()
        try:
            self._process = subprocess.Popen([self._program, "test-host", SDK], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise RuntimeError(
                f"the test host ({self._program}) failed to start: {error.strerror}. "
                "Add shardloom to PATH, or set SHARDLOOM_BIN"
            ) from None
        atexit.register(self._close)
        assert self._process.stdin and self._process.stdout
        self._asked, self._answers = self._process.stdin.fileno(), self._process.stdout.fileno()
        # A long line waits for room, and that has the deadline, too.
        os.set_blocking(self._asked, False)
        self._is_silent = False

    def ask(self, word: str, *values: Value) -> list[bytes | None]:
        """Sends a line, and gives the values of the answer."""
        # A late answer would be taken for that of this line.
        if self._is_silent:
            raise RuntimeError(SILENT)
        self._write(" ".join([word, *map(_hex, values)]).encode() + b"\n")
        case, *words = self._read(SQL_WAIT_MAX if word == "sql" else ANSWER_WAIT_MAX).split(" ")
        said = [None if word == "-" else bytes.fromhex(word) for word in words]
        if case == "ok":
            return said
        raise AssertionError(text(said[0])) if case == "error" else Declined(case, said)

    def rows(self, width: int, word: str, *values: Value) -> list[list[bytes | None]]:
        """The same for an answer that has so many values for each of its rows."""
        said = self.ask(word, *values)
        return [said[start : start + width] for start in range(0, len(said), width)]

    def _write(self, line: bytes) -> None:
        rest = memoryview(line)
        while rest:
            try:
                rest = rest[os.write(self._asked, rest) :]
            except BlockingIOError:
                self._wait([], [self._asked], ANSWER_WAIT_MAX)
            except BrokenPipeError:
                return  # No answer comes then.

    def _read(self, seconds: float) -> str:
        line = bytearray()
        while not line.endswith(b"\n"):
            self._wait([self._answers], [], seconds)
            piece = os.read(self._answers, READ_BYTES)
            if not piece:
                raise RuntimeError(f"the test host ({self._program}) exited: check stderr for the cause")
            line += piece
        return line[:-1].decode()

    def _wait(self, readable: list[int], writable: list[int], seconds: float) -> None:
        if not any(select.select(readable, writable, [], seconds)):
            self._is_silent = True
            raise RuntimeError(SILENT)

    def _close(self) -> None:
        self._process.kill()
        self._process.communicate()


def text(value: bytes | None) -> str:
    """A value of an answer as text."""
    return (value or b"").decode()


def _hex(value: Value) -> str:
    if value is None:
        return "-"
    return (value if isinstance(value, bytes) else str(value).encode()).hex()


def _program() -> str:
    """The one that is named, or the one that has made the project, or the one on the path."""
    note = SDK / ".shardloom-program"
    maker = note.read_text().strip() if note.is_file() else ""
    return os.environ.get("SHARDLOOM_BIN") or (maker if os.path.isfile(maker) else "shardloom")


#: The one pipe of this process.
pipe = Pipe()
