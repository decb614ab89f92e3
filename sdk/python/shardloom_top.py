"""Watches the top of a handler's files: it runs once, while the component is built, and all instances begin with what it has left.

So it finds no settings, and the time and the random numbers that it keeps are the build's. Such code fails the build, and tests
print the same error, with file and line.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import PurePath
from types import FrameType, ModuleType
from typing import Any

from shardloom_late import imports_of

ONCE = "in top-level code, which runs once at build time"
LATER = "Move it into a handler or an @at_start function"
#: The errors that fail the build.
SETTING = f"{{}} is read {ONCE}: deploy settings are not available yet. {LATER}"
CLOCK = f"the clock is read {ONCE}: every instance would see the build time. {LATER}"
DRAWN = f"a random value is generated {ONCE}: every instance would see the same value. {LATER}"
SEEDED = f"`random` is seeded {ONCE}: each instance reseeds it. For a fixed sequence, use random.Random(SEED)"
FAILED = "top-level code uses values that exist only on a node"
#: A warning, because the import may be optional.
NO_ZONES = "zoneinfo requires the tzdata package on a node: install it in the project's .venv"
#: What is refused.
NO_NODE = f"the runtime is called {ONCE}: settings, state and logging are not available yet. {LATER}"

#: Functions that tell the time: those of `time`, and of the classes of `datetime`.
CLOCKS = {"asctime", "ctime", "gmtime", "localtime", "monotonic", "monotonic_ns", "strftime", "time", "time_ns"}
DATES = {"now", "today", "utcnow"}
#: How the names of modules begin that are the SDK's, or the compiler's.
SDK = ("shardloom_", "wit_world", "componentize_py", "poll_loop")
#: The same of those that ask the node, or stand for it in tests.
NODE = ("wit_world.imports.", "shardloom_testing_imports", "shardloom_testing_http", "shardloom_testing_fetch")

#: The modules that are the project's own, and those of packages.
own: set[str] = set()
packaged: set[str] = set()
#: The modules of the standard library that any of these names at its top.
standard: set[str] = set()
#: Environment variables that were read, each with file and line; and those that were written, with their values.
read: dict[str, str] = {}
written: dict[str, str] = {}
#: Generators that have their seed from the build, and need another one in each instance.
generators: list[Any] = []
#: The errors that have been reported.
errors: set[str] = set()

_warnings: set[str] = set()
#: The lines that go through all variables.
_listing: set[str] = set()
_tell: Callable[[str], object] = print


def watch(tell: Callable[[str], object]) -> None:
    """Watches the files that are imported from here on, and tells each warning once."""
    global _tell
    _tell = tell
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder())


def is_running() -> bool:
    """Whether the top of one of the project's files runs."""
    return sys.getprofile() is _seen


@contextmanager
def unwatched() -> Iterator[None]:
    """For a call that a test makes from the top of a file."""
    was_running = is_running()
    if was_running:
        sys.setprofile(None)
    try:
        yield
    finally:
        if was_running:
            sys.setprofile(_seen)


def warn(where: str, words: str) -> None:
    """Tells of what is not as it seems."""
    if (warning := f"{where}: warning: {words}") not in _warnings:
        _warnings.add(warning)
        _tell(warning)


def _reject(where: str, message: str) -> None:
    """Reports an error. Raising it here would end the watch, and the project's code could catch it."""
    if (error := f"{where}: error: {message}") not in errors:
        errors.add(error)
        _tell(error)


class _Finder:
    """Finds what Python would, and has it loaded by the class below."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = _Loader(name, spec.loader.path)
        return spec


class _Loader(SourceFileLoader):
    """Has each call seen while the top of one of the project's files runs, and none while that of another file does."""

    def exec_module(self, module: ModuleType) -> None:
        code = self.get_code(self.name)
        assert code is not None
        kind = self._kind()
        if kind is not None:
            kind.add(self.name)
            standard.update(sys.stdlib_module_names.intersection(name.partition(".")[0] for name in code.co_names))
        if kind is own:
            for late in imports_of(code):
                if late.name == "zoneinfo" and PathFinder.find_spec("tzdata") is None:
                    warn(f"{self.path}:{late.line}", NO_ZONES)
        before = sys.getprofile()
        # Somebody else's profiler is left alone.
        is_free = before in (None, _seen)
        if is_free:
            sys.setprofile(_seen if kind is own else None)
        try:
            exec(code, vars(module))  # noqa: S102 - as every loader does
        finally:
            if is_free:
                sys.setprofile(before)

    def _kind(self) -> set[str] | None:
        """Whose module it is; None for those of Python and the SDK, and for tests."""
        names = self.name.split(".")
        if names[0] in sys.stdlib_module_names or self.name.startswith(SDK):
            return None
        if _has_packages(PurePath(self.path).parents[len(names) - 1 + self.is_package(self.name)]):
            return packaged
        is_test = any(name in ("test", "tests") or name.startswith("test_") or name.endswith("_test") for name in names)
        return None if is_test or names[-1] == "conftest" else own


@cache
def _has_packages(directory: PurePath) -> bool:
    return directory.name.endswith("-packages") or any(name.endswith(".dist-info") for name in os.listdir(directory))


def _seen(frame: FrameType, event: str, called: Any) -> None:
    """Is told of each call: of a function in Python with its frame, of another one with that of its caller."""
    if event == "c_call":
        name, of = called.__name__, called.__self__
        if (name in CLOCKS and of is sys.modules["time"]) or (name in DATES and _is_date(of)):
            _on_clock(frame)
        elif name in ("urandom", "getrandom") or (name in ("random", "getrandbits") and _is_unseeded(of)):
            _reject(_where(frame), DRAWN)
    elif event == "call" and frame.f_back is not None:
        module, name = _module(frame), frame.f_code.co_name
        if module == "os" and name in ("__getitem__", "__setitem__", "__iter__"):
            _on_variable(frame)
        elif module == "random" and name == "seed" and "a" in frame.f_locals:
            _on_seed(frame)
        elif module == "shardloom_testing_clock" and name == "_time_ns":
            _on_clock(next(caller for caller in _callers(frame) if _module(caller) != module))
        elif module.startswith(NODE) and _is_asking(_module(frame.f_back)):
            raise RuntimeError(f"{_where(frame)}: {NO_NODE}")


def _on_clock(caller: FrameType) -> None:
    # Python reads it for ends of its own, as for each line of a log.
    if _module(caller) in own or _module(caller) in packaged:
        _reject(_where(caller), CLOCK)


def _on_variable(frame: FrameType) -> None:
    if frame.f_locals.get("self") is not os.environ:
        return
    if frame.f_code.co_name == "__setitem__":
        written[frame.f_locals["key"]] = frame.f_locals["value"]
    elif frame.f_code.co_name == "__iter__":
        _listing.add(_where(frame))
        _reject(_where(frame), SETTING.format("os.environ"))
    else:
        _on_reading(frame.f_locals["key"], frame)


def _on_reading(name: str, frame: FrameType) -> None:
    for reader in _callers(frame):
        if _module(reader) not in ("os", "collections.abc"):
            break
        # A default is meant to give way to the deployment, and does.
        if reader.f_code.co_name == "setdefault":
            return
    # Who goes through all variables finds those of the build, and has its error.
    if _where(frame) not in _listing:
        read.setdefault(name, _where(frame))
        # Packages ask for many that nobody sets: an instance fails if the deployment has one of these.
        if _module(reader) in own and name not in written:
            _reject(_where(frame), SETTING.format(f"os.environ[{name!r}]"))


def _on_seed(frame: FrameType) -> None:
    generator, is_given = frame.f_locals["self"], frame.f_locals["a"] is not None
    is_shared = generator is sys.modules["random"].random.__self__
    if is_shared and is_given:
        _reject(_where(frame), SEEDED)
    if generator in generators:
        generators.remove(generator)
    if is_shared or not is_given:
        generators.append(generator)


def _is_asking(module: str) -> bool:
    return module.startswith(SDK) and not module.startswith("shardloom_testing")


def _is_date(of: object) -> bool:
    return isinstance(of, type) and any(base.__module__ == "datetime" for base in of.__mro__)


def _is_unseeded(of: object) -> bool:
    random = sys.modules.get("random")
    return random is not None and any(of is generator for generator in [random.random.__self__, *generators])


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _where(frame: FrameType) -> str:
    """The file and line of the project that have led to a call."""
    found = next((caller for caller in _callers(frame) if _module(caller) in own), frame)
    return f"{found.f_code.co_filename}:{found.f_lineno}"
