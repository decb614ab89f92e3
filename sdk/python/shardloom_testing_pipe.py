"""The pipe to `shardloom world`, which keeps the state of a test by the rules of a cluster."""

from __future__ import annotations

import atexit
import os
import subprocess
from pathlib import Path

SDK = Path(__file__).resolve().parent

Value = bytes | str | int | None


class Declined(Exception):
    """The host does not take what a handler asks for: `case` is as the interfaces name it."""

    def __init__(self, case: str, words: str) -> None:
        super().__init__(f"{case}: {words}")
        self.case = case
        self.words = words


class Pipe:
    """One process for all tests; it ends with this one."""

    def __init__(self) -> None:
        self._program = _program()
        try:
            self._process = subprocess.Popen([self._program, "world", SDK], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise RuntimeError(
                f"tests run on `{self._program} world`, which does not start: {error.strerror}. "
                "Put shardloom on the PATH, or say where it is in SHARDLOOM_BIN"
            ) from None
        atexit.register(self._close)

    def ask(self, word: str, *values: Value) -> list[bytes | None]:
        """Sends a line, and gives the values of the answer."""
        asked, answers = self._process.stdin, self._process.stdout
        assert asked and answers
        try:
            asked.write(" ".join([word, *map(_hex, values)]).encode() + b"\n")
            asked.flush()
        except BrokenPipeError:
            pass  # No answer comes then.
        line = answers.readline().decode()
        if not line:
            raise RuntimeError(f"`{self._program} world` has ended: it has said why on standard error")
        case, *words = line.removesuffix("\n").split(" ")
        said = [None if word == "-" else bytes.fromhex(word) for word in words]
        if case == "ok":
            return said
        raise AssertionError(text(said[0])) if case == "error" else Declined(case, text(said[0]))

    def rows(self, width: int, word: str, *values: Value) -> list[list[bytes | None]]:
        """The same for an answer that has so many values for each of its rows."""
        said = self.ask(word, *values)
        return [said[start : start + width] for start in range(0, len(said), width)]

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
