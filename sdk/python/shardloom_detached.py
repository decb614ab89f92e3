"""Lets a program without a host import a handler, as a client does to get the types of its class.

Importing this module installs placeholders for the generated bindings, unless they exist.
"""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any, NoReturn

BINDINGS = ("wit_world", "componentize_py_types")


class _Placeholder(type):
    """The type of every name in the bindings."""

    def __getattr__(cls, name: str) -> Any:
        return _placeholder(name)

    def __call__(cls, *args: object, **kwargs: object) -> NoReturn:
        raise RuntimeError("there is no host: in a test, import shardloom_testing before the handler")


def _placeholder(name: str) -> _Placeholder:
    if name.startswith("__"):
        raise AttributeError(name)
    # It may be used in an `except` clause.
    return _Placeholder(name, (Exception,), {})


class _Importer:
    def find_spec(self, name: str, path: object, target: ModuleType | None = None) -> ModuleSpec | None:
        if name.partition(".")[0] not in BINDINGS:
            return None
        return ModuleSpec(name, self, is_package=True)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = _placeholder


is_detached = sys.platform != "wasi" and BINDINGS[0] not in sys.modules and find_spec(BINDINGS[0]) is None
if is_detached:
    sys.meta_path.append(_Importer())
