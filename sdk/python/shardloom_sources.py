"""Modules that nobody has imported by the end of the build: frameworks import some by names that they compute, while they answer."""

from __future__ import annotations

import os
import sys
import zlib
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType

#: Directories and modules that no handler imports, and that are large.
LEFT_OUT = {"ensurepip", "idlelib", "node_modules", "pydoc_data", "test", "tests", "tkinter", "turtledemo"}

#: The path and the packed text of each module, by its name.
_sources: dict[str, tuple[str, bytes]] = {}


def keep(directory: str, package: str = "") -> None:
    """Reads the modules in a directory, and in those below it."""
    entries = os.listdir(directory)
    if "pyvenv.cfg" in entries:
        return
    for entry in entries:
        stem, path = entry.removesuffix(".py"), f"{directory}/{entry}"
        name = package if stem == "__init__" else f"{package}.{stem}".lstrip(".")
        if not stem.isidentifier() or stem in LEFT_OUT or name.startswith("shardloom_"):
            continue
        if stem == entry and os.path.isdir(path):
            keep(path, name)
        elif stem != entry and name not in sys.modules and name not in _sources:
            with open(path, "rb") as file:
                _sources[name] = path, zlib.compress(file.read(), 3)


def install() -> None:
    """Has `import` find what was read, where it finds nothing else."""
    sys.meta_path.append(_Finder())


class _Finder:
    def find_spec(self, name: str, path: object, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in _sources:
            # A directory without `__init__.py` is a package, too.
            has_modules = any(other.startswith(f"{name}.") for other in _sources)
            return ModuleSpec(name, None, is_package=True) if has_modules else None
        loader = _Loader(name, _sources[name][0])
        spec = ModuleSpec(name, loader, origin=loader.path)
        spec.has_location = True
        if loader.is_package(name):
            spec.submodule_search_locations = [os.path.dirname(loader.path)]
        return spec


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        return compile(zlib.decompress(_sources[self.name][1]), self.path, "exec", dont_inherit=True)
