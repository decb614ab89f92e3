"""Finds a handler's migrations at build time, for the custom section `shardloom-migrations`.

Top-level code has already run, so its connections exist. Functions must not run, because their effects would
be in the snapshot, so their calls of `connect` are read from the source.
"""

from __future__ import annotations

import ast
import gc
import inspect
import os
import sys
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path, PurePath
from types import ModuleType
from typing import Any

from . import connection, migrations
from .migrations import Migrations

_UNRESOLVED = object()
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_NOT_CONSTANT = "call `connect` with them only in top-level code or in a class body"


class UnknownMigrations(Exception):
    """The build cannot determine the list. The message is advice for the handler's author."""


class _Source:
    """The syntax tree of an imported module."""

    def __init__(self, module: ModuleType) -> None:
        self.path = Path(vars(module)["__file__"])
        self.nodes = list(ast.walk(ast.parse(self.path.read_bytes())))
        self.parents = {child: node for node in self.nodes for child in ast.iter_child_nodes(node)}
        #: The local names of each node that is inside a function.
        self.local_names: dict[ast.AST, set[str]] = {}
        self._globals = dict(vars(module))
        for node in self.nodes:
            if isinstance(node, _FUNCTIONS) and node not in self.local_names:
                inner = list(ast.walk(node))
                self.local_names.update(dict.fromkeys(inner, set(filter(None, map(_bound_name, inner)))))
        for node in self.local_names:
            for name, value in _imports(node, module):
                previous = self._globals.setdefault(name, value)
                if previous is not value and (_provides_connect(previous) or _provides_connect(value)):
                    raise UnknownMigrations(_NOT_CONSTANT)

    def resolve(self, node: ast.AST) -> Any:
        """Returns the global value of a dotted name, without running descriptors."""
        match node:
            case ast.Name(id=name):
                return self._globals.get(name, _UNRESOLVED)
            case ast.Attribute(value=owner, attr=name):
                return inspect.getattr_static(self.resolve(owner), name, _UNRESOLVED)
        return _UNRESOLVED

    def arguments(self) -> Iterator[ast.expr]:
        """Yields the migrations argument of each `connect` inside a function."""
        for node in self.nodes:
            if self.resolve(node) is not connection.connect:
                continue
            call = self.parents[node]
            if not isinstance(call, ast.Call) or call.func is not node:
                raise UnknownMigrations("call `connect` directly instead of using it as a value")
            if call not in self.local_names:
                continue
            keywords = {keyword.arg: keyword.value for keyword in call.keywords}
            if argument := call.args[0] if call.args else keywords.get("migrations"):
                yield argument
            elif None in keywords:
                raise UnknownMigrations(_NOT_CONSTANT)


class _Evaluator:
    """Evaluates arguments that consist of literals, paths and globals that no function can change."""

    def __init__(self, sources: list[_Source], arguments: list[ast.expr]) -> None:
        inside_arguments = {node for argument in arguments for node in ast.walk(argument)}
        self._assigned_names: set[str] = set()
        self._used_ids: set[int] = set()
        for source in sources:
            for node in source.local_names.keys() - inside_arguments:
                self._used_ids.add(id(source.resolve(node)))
                match node:
                    case ast.Global(names=names):
                        self._assigned_names.update(names)
                    case ast.Attribute(attr=name, ctx=ast.Store()):
                        self._assigned_names.add(name)

    def value(self, source: _Source, node: ast.AST | None) -> Any:
        match node:
            case ast.Constant(value=value):
                return value
            case ast.List(elts=items) | ast.Tuple(elts=items):
                return [self.value(source, item) for item in items]
            case ast.Dict(keys=keys, values=items):
                pairs = zip(keys, items, strict=True)
                return {self.value(source, key): self.value(source, item) for key, item in pairs}
            case ast.Call(func=function, args=parts, keywords=[]) if source.resolve(function) is Path:
                return Path(*(self.value(source, part) for part in parts))
            case ast.Attribute(value=path, attr="parent"):
                return self.value(source, path).parent
            case ast.BinOp(left=left, op=ast.Div(), right=right):
                return self.value(source, left) / self.value(source, right)
            case ast.Name() | ast.Attribute():
                parts_of_name = ast.unparse(node).split(".")
                is_global = parts_of_name[0] not in source.local_names[node]
                is_stable = is_global and self._assigned_names.isdisjoint(parts_of_name)
                if is_stable and self._is_constant(source.resolve(node)):
                    return source.resolve(node)
        raise UnknownMigrations(_NOT_CONSTANT)

    def _is_constant(self, value: Any) -> bool:
        if type(value) in (list, dict, tuple):
            is_shared = id(value) in self._used_ids
            items = value.values() if type(value) is dict else value
            return not is_shared and all(map(self._is_constant, items))
        return issubclass(type(value), (str, PurePath))


def _bound_name(node: ast.AST) -> str | None:
    match node:
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name):
            return name
        case ast.alias():
            return node.asname or node.name.partition(".")[0]
    return getattr(node, "name", None)


def _imports(node: ast.AST, importer: ModuleType) -> Iterator[tuple[str, object]]:
    """Yields the names and values that an import statement would bind."""
    if isinstance(node, ast.Import):
        for alias in node.names:
            name = alias.name if alias.asname else alias.name.partition(".")[0]
            yield alias.asname or name, sys.modules.get(name)
    elif isinstance(node, ast.ImportFrom):
        module = sys.modules.get(resolve_name("." * node.level + (node.module or ""), importer.__package__))
        for alias in node.names:
            yield alias.asname or alias.name, inspect.getattr_static(module, alias.name, _UNRESOLVED)


def _provides_connect(value: object) -> bool:
    return (vars(value).get("connect") if type(value) is ModuleType else value) is connection.connect


def handler_modules(own: set[str], packaged: set[str]) -> list[ModuleType]:
    """Returns the project's modules, and those of packages that import SQL."""
    modules = {name: module for name, module in sys.modules.items() if type(module) is ModuleType}
    return [
        module
        for name, module in modules.items()
        if name in own or (name in packaged and any(map(_provides_connect, vars(module).values())))
    ]


def opened_lists() -> set[Migrations]:
    """Returns the lists that top-level code has left in use."""
    connections = [value for value in gc.get_objects() if type(value) is connection.Connection]
    return {connection._default_migrations, *(each._migrations() for each in connections)}


def _lists_in_functions(modules: list[ModuleType]) -> Iterator[Migrations]:
    sources = [_Source(module) for module in modules]
    arguments = {argument: source for source in sources for argument in source.arguments()}
    if not arguments:
        return
    evaluator = _Evaluator(sources, list(arguments))
    for argument, source in arguments.items():
        value = evaluator.value(source, argument)
        if isinstance(value, (str, PurePath)):
            # Loading a directory would embed it, and a call can open only those that are already embedded.
            yield migrations._directories[os.path.abspath(source.path.parent / value)]
        elif value is not None:
            yield migrations.load(value, "")


def find_migrations(modules: list[ModuleType], opened: set[Migrations]) -> Migrations:
    """Returns the handler's only list, which is empty if it has no migrations."""
    try:
        lists = {*opened, *_lists_in_functions(modules)} - {()}
    except UnknownMigrations:
        raise
    except Exception as error:
        raise UnknownMigrations(_NOT_CONSTANT) from error
    if len(lists) > 1:
        raise UnknownMigrations("the handler passes different lists to `connect`")
    return next(iter(lists), ())
