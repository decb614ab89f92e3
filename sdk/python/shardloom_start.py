"""What an instance does before its first call."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import TypeVar

import shardloom_top as top

Start = TypeVar("Start", bound=Callable[[], object])

#: The functions with `at_start`, and how many of them this instance has run.
starts: list[Callable[[], object]] = []
_started = 0
_has_begun = False


def at_start(function: Start) -> Start:
    """Has a function run in each instance, before its first call: it finds the deployment's settings, as the top of a file does not."""
    starts.append(function)
    return function


def begin() -> None:
    """Before each call."""
    global _has_begun, _started
    if not _has_begun:
        _has_begun = True
        _leave_the_build()
    while _started < len(starts):
        starts[_started]()
        _started += 1


def end() -> None:
    """For tests: the next call is the first of an instance."""
    global _has_begun, _started
    _has_begun, _started = False, 0


def _leave_the_build() -> None:
    # With their seeds from the build, all instances would draw the same numbers.
    for generator in top.generators:
        generator.seed()
    if sys.platform != "wasi":
        return
    if "random" in sys.modules:
        sys.modules["random"].seed()
    for name, where in top.read.items():
        if name in os.environ:
            raise RuntimeError(
                f"{where}: this line read {name} at build time, and so cannot see the deployed value. "
                f"Move it into an @at_start function, or remove the setting {name}"
            )
    for name, value in top.written.items():
        os.environ.setdefault(name, value)
