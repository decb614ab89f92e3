"""Imports within functions: a guest has no files, so what they import is to be there before they run."""

from __future__ import annotations

import dis
import gc
import inspect
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import CodeType, FunctionType
from typing import Any

#: Functions of Python's and of packages that are for a command line, a server of their own or tests: they import much.
ASIDE = re.compile(r"_*(main|test|selftest)(\d*|_.*)|run_simple")
#: What is of no use in a component, and large.
USELESS = {
    "argparse",
    "doctest",
    "ftplib",
    "multiprocessing",
    "pdb",
    "plistlib",
    "pydoc",
    "subprocess",
    "unittest",
    "webbrowser",
}


@dataclass(frozen=True)
class Import:
    """An import statement."""

    name: str
    #: What is taken from the module, and how many dots stand before its name.
    taken: tuple[str, ...] | None
    level: int
    line: int


def imports_of(code: CodeType) -> Iterator[Import]:
    """Those of some code, and of the functions and classes in it."""
    if dis.opmap["IMPORT_NAME"] in code.co_code[::2]:
        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        for level, taken, step in zip(steps, steps[1:], steps[2:]):
            if step.opname == "IMPORT_NAME":
                line = next(line for start, end, line in code.co_lines() if start <= step.offset < end)
                yield Import(step.argval, taken.argval, level.argval, line or code.co_firstlineno)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from imports_of(constant)


def import_early(own: set[str], packaged: set[str], standard: set[str], warn: Callable[[str, str], None]) -> None:
    """Imports what the functions of these modules would, and so on for those that come to them by that.

    Of what a package imports it takes its own modules and Python's: other packages are a matter of choice, which the project makes.
    """

    def is_meant(module: str) -> bool:
        return module in own or module in packaged or _first(module) in standard

    done: set[FunctionType] = set()
    while functions := [found for found in _functions() if found not in done and is_meant(_module(found))]:
        done.update(functions)
        for function in functions:
            is_own = _module(function) in own
            for late in imports_of(function.__code__):
                if is_own or _is_needed(late, function):
                    error = _failure(late, function.__globals__)
                    # A module that is missing may be one that the function can do without.
                    if is_own and error is not None and not isinstance(error, ImportError):
                        where = f"{function.__code__.co_filename}:{late.line}"
                        warn(where, f"this import failed and will also fail on a node: {error!r}")


def defines_coroutines(modules: set[str]) -> bool:
    """Returns whether any of these modules has an `async def`, at any depth."""

    def has_coroutine(code: CodeType) -> bool:
        nested = (constant for constant in code.co_consts if isinstance(constant, CodeType))
        return bool(code.co_flags & inspect.CO_COROUTINE) or any(map(has_coroutine, nested))

    return any(has_coroutine(function.__code__) for function in _functions() if _module(function) in modules)


def _functions() -> list[FunctionType]:
    return [found for found in gc.get_objects() if type(found) is FunctionType]


def _module(function: FunctionType) -> str:
    return str(function.__globals__.get("__name__"))


def _is_needed(late: Import, function: FunctionType) -> bool:
    if ASIDE.fullmatch(function.__code__.co_name):
        return False
    first = _first(late.name)
    return late.level > 0 or first == _first(_module(function)) or first in sys.stdlib_module_names - USELESS


def _failure(late: Import, names: dict[str, Any]) -> BaseException | None:
    try:
        __import__(late.name, names, None, late.taken or (), late.level)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the top of a module may raise anything
        return error
    return None


def _first(name: str) -> str:
    return name.partition(".")[0]
