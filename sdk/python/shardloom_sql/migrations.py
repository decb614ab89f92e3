"""Reads migrations from a list or from a directory of `.sql` files."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping

from shardloom_call import Call
from shardloom_text_file import read_text_file

#: The name and script of each migration, oldest first.
Migrations = tuple[tuple[str, str], ...]
MigrationSource = str | os.PathLike[str] | Mapping[str, str] | Iterable[str | tuple[str, str]]

#: The build reads the project's directories of this name, so a call can open them for the first time.
EMBEDDED_DIRECTORY = "migrations"

#: By absolute path. A component has no file system, so it relies on the entries from the build.
_directories: dict[str, Migrations] = {}


def load(source: MigrationSource, base_directory: str) -> Migrations:
    """Converts the argument of `connect`. A relative path starts at `base_directory`."""
    if isinstance(source, (str, os.PathLike)):
        return _from_directory(os.path.abspath(os.path.join(base_directory, source)))
    if isinstance(source, (set, frozenset, bytes)) or not isinstance(source, Iterable):
        raise TypeError(f"migrations must be a directory, a list or a dict, got {type(source).__name__}")
    entries = source.items() if isinstance(source, Mapping) else source
    return tuple(_from_entry(number, entry) for number, entry in enumerate(entries, start=1))


def embed(project: str) -> None:
    """Reads the project's `migrations` directories during the build."""
    for path, directories, files in os.walk(project):
        if "pyvenv.cfg" in files:
            directories.clear()
        # The walk does not enter a symbolic link, so its parent reads it.
        directory = os.path.join(path, EMBEDDED_DIRECTORY)
        if EMBEDDED_DIRECTORY in directories and any(map(_is_migration, os.listdir(directory))):
            _from_directory(directory)
        directories[:] = [name for name in directories if name[0] != "." and name != "node_modules"]


def _from_entry(number: int, entry: object) -> tuple[str, str]:
    match entry:
        case str(script):
            name = str(number)
        case str(name), str(script):
            pass
        case _:
            raise TypeError(
                f"migration {number} must be a script or a (name, script) pair of strings, got {entry!r}"
            )
    if re.fullmatch(r"\S+\.sql", script, re.IGNORECASE):
        raise ValueError(f"migration {number} is the file name {script!r}: pass its directory, not a list")
    # The bindings would trap on an unpaired surrogate.
    (name + script).encode()
    return name, script


def _from_directory(path: str) -> Migrations:
    if path in _directories:
        return _directories[path]
    if Call.current is not None and os.path.basename(path) != EMBEDDED_DIRECTORY:
        raise ValueError(
            f"{path} is not in the component: name the directory `{EMBEDDED_DIRECTORY}`,"
            " or call `connect` with it in top-level code. The argument names migrations, not a database"
        )
    if not os.path.isdir(path):
        raise ValueError(
            f"{path} is not a directory. `connect` always opens the object's database, and its argument is"
            " a directory of .sql files or a list of scripts"
        )
    names = sorted(filter(_is_migration, os.listdir(path)), key=_sort_key)
    if not names:
        raise ValueError(f"{path} contains no .sql files: add one, such as 0001_init.sql")
    _directories[path] = tuple((name, read_text_file(os.path.join(path, name))) for name in names)
    return _directories[path]


def _is_migration(name: str) -> bool:
    """Skips hidden files, and the reverse scripts of tools such as sqlx and golang-migrate."""
    return name.lower().endswith(".sql") and not name.lower().endswith(".down.sql") and name[0] != "."


def _sort_key(name: str) -> tuple[list[str | int], str]:
    """Compares numbers by value, so that `2_b.sql` precedes `10_a.sql`."""
    parts = re.split("([0-9]+)", name[: -len(".sql")])
    return [int(part) if index % 2 else part for index, part in enumerate(parts)], name
