"""Builds a shard function, pool function or weigher into a component that has no imports."""

from __future__ import annotations

import argparse
import ast
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from shardloom_componentize import HERE, compiler_command, run

#: The function of `shardloom_placement_adapter` for each world.
ADAPTERS = {
    "shard-function": "shard_function",
    "pool-function": "pool_function",
    "shard-weigher-v2": "weigher",
}
ENTRY = "shardloom_entry"
ENTRY_SOURCE = """from wit_world import guest
from shardloom_placement_adapter import {adapter}
guest({adapter}({module!r}))
"""
HASH_WARNING = (
    "hash() of a string changes with every build, so a rebuilt function would move keys to other shards."
    " Use zlib.crc32 or hashlib instead"
)


def hash_calls(node: ast.AST) -> Iterator[int]:
    """Yields the lines that call the built-in `hash`, except in `__hash__` methods."""
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "hash":
        yield node.lineno
    if not (isinstance(node, ast.FunctionDef) and node.name == "__hash__"):
        for child in ast.iter_child_nodes(node):
            yield from hash_calls(child)


def warn_about_hash(project: Path) -> None:
    """Python's hash seed is part of the component: it is the same on all nodes, but not in all builds."""
    for file in sorted(project.glob("*.py")):
        if file.name.startswith(("shardloom_", "test_")):
            continue
        try:
            tree = ast.parse(file.read_bytes())
        except SyntaxError:
            # The compiler reports it, if the file is imported.
            continue
        for line in hash_calls(tree):
            print(f"warning: {file.name}:{line}: {HASH_WARNING}", file=sys.stderr)


def build(source: Path, world: str, wit: Path, out: Path) -> None:
    if world in ("shard-function", "pool-function"):
        warn_about_hash(source.parent)
    places = [source.parent, HERE]
    adapter = ADAPTERS[world]
    with tempfile.TemporaryDirectory() as work:
        Path(work, f"{ENTRY}.py").write_text(ENTRY_SOURCE.format(adapter=adapter, module=source.stem))
        command = [*compiler_command(wit, world), "componentize", "--stub-wasi"]
        for path in [*places, work]:
            command += ["-p", str(path)]
        run([*command, ENTRY, "-o", str(out)], places)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path, help="the module that defines shard_of, pool_of or weigh")
    parser.add_argument("--world", choices=ADAPTERS, required=True)
    parser.add_argument("--wit", type=Path, required=True, help="the WIT directory")
    parser.add_argument("--out", type=Path, required=True, help="the output file")
    arguments = parser.parse_args()
    build(arguments.source.resolve(), arguments.world, arguments.wit, arguments.out)


if __name__ == "__main__":
    main()
