"""Has Python be for a handler under test what it is on a node: by its variables, its local time, its locale, and its warnings."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import shardloom_locale
import shardloom_start
import shardloom_top as top

#: The variables that the tests were started with. A node has none of them.
_machines = dict(os.environ)
#: Those of the last call: other ones come with another deployment, and so with another instance.
_last: dict[str, str] = {}
_is_calling = False


@contextmanager
def calling(settings: Mapping[str, str]) -> Iterator[None]:
    """Gives a call the variables of a node, and those that the test itself has set."""
    global _is_calling, _last
    before = dict(os.environ)
    tests = {name: value for name, value in before.items() if value not in (_machines.get(name), top.written.get(name))}
    shown = {name: value for name, value in settings.items() if name and "=" not in name and "\0" not in name + value}
    if (variables := {**top.written, **shown, **tests}) != _last:
        _last = variables
        shardloom_start.end()
    _put(variables)
    _is_calling = True
    try:
        yield
    finally:
        _is_calling = False
        _put(before)


def install() -> None:
    """To be called before the handler is imported."""
    _keep_utc()
    shardloom_locale.install(lambda: _is_calling or top.is_running())
    top.watch(lambda warning: print(warning, file=sys.stderr))


def _put(variables: dict[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)
    _keep_utc()


def _keep_utc() -> None:
    """The C library goes by this variable; `os.environ` does not hear of it."""
    os.putenv("TZ", "UTC0")
    time.tzset()
