#!/usr/bin/env python3
"""Makes a component of a handler in Python: `shardloom_componentize.py HANDLER.py --out FILE [--wit DIR] [--path DIR]...`

A module that has the name Handler is a shard handler; one that has the name IncomingHandler is a component of wasi:http. All imports
of a world are in the component, so those that not every handler needs are there only if the project imports what uses them.
"""

from __future__ import annotations

import argparse
import ast
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
#: The version of componentize-py whose bindings the SDK is written for.
COMPILER_VERSION = "0.26.0"
#: The interfaces that the SDK uses, by package. Their modules are directly in `wit_world.imports`.
INTERFACES = {
    "shardloom:shard@0.1.0": (
        "binary-feed calendar erasure expiry feed messages questions ranges shard-info sockets sql store timers transaction"
    ),
    "wasi:clocks@0.2.0": "monotonic-clock",
    "wasi:config@0.2.0-rc.1": "store",
    "wasi:http@0.2.0": "outgoing-handler types",
    "wasi:io@0.2.0": "poll streams",
    "wasi:keyvalue@0.2.0-draft": "atomics store",
    "wasi:keyvalue@0.2.0-draft2": "atomics store",
    "wasi:logging@0.1.0-draft": "logging",
}
#: The modules of interfaces whose own names are ambiguous.
MODULE_NAMES = {
    "shardloom:shard/store": "shardloom_shard_store",
    "wasi:config/store": "wasi_config_store",
    "wasi:keyvalue/store": "wasi_keyvalue_store",
}
EXPORTS = {"shardloom:shard/handler@0.1.0": "handler", "wasi:http/incoming-handler@0.2.0": "incoming_handler"}
#: The world of a module, by the name that it must have.
WORLDS = {"Handler": "shard-handler-timed", "IncomingHandler": "http-proxy"}
#: The modules whose interfaces not every HTTP world has.
APART = ["timers", "messages", "expiry", "erasure", "questions", "feed"]
#: The module for scans. An HTTP component that calls `scan` counts as importing it.
SCANS = "shardloom_scan"
#: What is behind the name of a world, in this order, for modules that import any of these.
MORE = {
    "shard-handler-timed": {"-sending": {"shardloom_guest.fetch", "shardloom_guest.aiofetch"}},
    "http-proxy": {
        "-placed": {SCANS, *(f"shardloom_http.{name}" for name in ["where", *APART])},
        "-sending": {"shardloom_http.fetch"},
    },
}
#: Imports that need the interfaces of classes.
CLASS_IMPORTS = {
    f"shardloom_guest.{name}" for name in ["*", "Durable", "Event", "Socket", "call", "internal", "query", "workflow"]
}
CLASS_WORLD = "shard-handler-class"
#: The modules that need the SQL interface, and the worlds that have it.
SQL_IMPORTS = {"shardloom_sql", "shardloom_guest.sql", "shardloom_http.sql"}
SQL_WORLDS = {"shard-handler-timed": "shard-handler-sql", "http-proxy": "http-proxy-sql"}
#: The prefixes of the worlds in which a module can define a class.
CLASS_WORLDS = (CLASS_WORLD, SQL_WORLDS[WORLDS["Handler"]])
#: Worlds of which there is one that more hosts have, without a log.
COMMON = {"http-proxy": "http-proxy-common", "http-proxy-sending": "http-proxy-common-sending"}
#: What a module imports that writes to the log.
LOG = {"shardloom_log", "shardloom_http", "shardloom_http.log", "shardloom_http.*"}
#: The error of `shardloom_top.FAILED`. Placement projects do not have that module.
TOP_LEVEL_FAILED = "top-level code uses values that exist only on a node"
#: A traceback's entry for the build's own code, or for Python's import system.
BUILD_FRAME = re.compile(
    r'^  File "(.*\bshardloom_(entry|building|top|placement_adapter)\.py|.*\bimportlib\b.*)", line .*\n(    .*\n)*', re.MULTILINE
)
CUSTOM_SECTION_ID = b"\0"
#: The module that the compiler is given: it imports the handler, and registers its export.
ENTRY = "shardloom_entry"
ENTRY_SOURCE = """from shardloom_building import load
load(
    {!r}, __file__ + ".warnings", __file__ + ".settings" if {} else None, __file__ + ".migrations"
)
"""


def parse(source: Path) -> ast.Module:
    """Parses a module. Python decodes it, as it does on import."""
    try:
        return ast.parse(source.read_bytes(), str(source))
    except (SyntaxError, ValueError) as error:
        if isinstance(error, ValueError) or "null bytes" in error.msg:
            raise SystemExit(f"{source} contains null bytes: save the file as UTF-8") from None
        raise SystemExit(f"{source}:{error.lineno}: {error.msg}") from None


def world_of(handler: Path) -> str:
    """The world that a module is written for, by the names that it gives at its top, and by what it imports."""
    names: set[str] = set()
    for step in parse(handler).body:
        match step:
            case ast.ClassDef(name=name):
                names.add(name)
            case ast.Assign(targets=targets):
                names |= {target.id for target in targets if isinstance(target, ast.Name)}
            case ast.AnnAssign(target=ast.Name(id=name)):
                names.add(name)
            case ast.ImportFrom(names=imported):
                names |= {one.asname or one.name for one in imported}
    modules = modules_of(handler)
    found = [world for name, world in WORLDS.items() if name in names]
    has_class = modules & CLASS_IMPORTS or (not found and "shardloom_guest" in modules)
    is_class = has_class and "http-proxy" not in found
    if not is_class and len(found) != 1:
        raise SystemExit(f"{handler}: the module must define a subclass of Durable, {' or '.join(WORLDS)}")
    base = WORLDS["Handler"] if is_class else found[0]
    sending = "-sending" if modules & MORE[base]["-sending"] else ""
    if modules & SQL_IMPORTS:
        return SQL_WORLDS[base] + sending
    if is_class:
        return CLASS_WORLD + sending
    world = found[0] + "".join(more for more, users in MORE[found[0]].items() if modules & users)
    return world if world not in COMMON or logs(handler) else COMMON[world]


def modules_of(handler: Path) -> set[str]:
    """What a handler imports, also by the modules beside it that it imports."""
    modules: set[str] = set()
    sources = [handler]
    for source in sources:
        package = source.relative_to(handler.parent).parts[:-1]
        for step in ast.walk(parse(source)):
            match step:
                case ast.ImportFrom(module=module, names=imported, level=level):
                    above = package[: len(package) + 1 - level] if level else ()
                    # What is imported from a package may be a module of it.
                    modules |= {".".join(filter(None, [*above, module, one.name])) for one in imported}
                case ast.Import(names=imported):
                    modules |= {one.name for one in imported}
                case ast.Call(func=ast.Attribute(attr="scan") | ast.Name(id="scan")):
                    modules.add(SCANS)
        modules |= {name[:at] for name in modules for at, letter in enumerate(name) if letter == "."}
        for name in sorted(modules):
            place = handler.parent.joinpath(*name.split("."))
            for file in [place.with_suffix(".py"), place / "__init__.py"]:
                if not name.startswith("shardloom_") and file not in sources and file.is_file():
                    sources.append(file)
    return modules


def logs(handler: Path) -> bool:
    """Whether a handler, or a module beside it, writes to the log by the SDK."""
    for source in handler.parent.rglob("*.py"):
        place = source.relative_to(handler.parent).parts
        if any(part.startswith((".", "shardloom_")) or part == "site-packages" for part in place):
            continue
        for step in ast.walk(parse(source)):
            match step:
                case ast.ImportFrom(module=module, names=names):
                    taken = {f"{module}.{one.name}" for one in names}
                case ast.Import(names=names):
                    taken = {one.name for one in names}
                case _:
                    continue
            if any(name in LOG or name.startswith("shardloom_log.") for name in taken):
                return True
    return False


def componentize(handler: Path, out: Path, wit: Path, paths: list[Path], world: str) -> None:
    """Builds one handler, and tells what the build warns of."""
    places = [handler.parent, HERE, *paths]
    with tempfile.TemporaryDirectory() as work:
        Path(work, f"{ENTRY}.py").write_text(ENTRY_SOURCE.format(handler.stem, world.startswith(CLASS_WORLDS)))
        command = [*compiler_command(wit, world), "componentize"]
        for path in [*places, work]:
            command += ["-p", str(path)]
        try:
            run([*command, ENTRY, "-o", str(out)], places)
        finally:
            for warnings in Path(work).glob(f"{ENTRY}.py.warnings"):
                print(located(warnings.read_text("utf-8"), places), end="", file=sys.stderr)
        for section in ["migrations", "settings"]:
            for content in Path(work).glob(f"{ENTRY}.py.{section}"):
                append_custom_section(out, f"shardloom-{section}", content.read_bytes())


def append_custom_section(component: Path, name: str, content: bytes) -> None:
    def leb128(number: int) -> bytes:
        low, high = number & 0x7F, number >> 7
        return bytes([low | 0x80]) + leb128(high) if high else bytes([low])

    section = leb128(len(name)) + name.encode("ascii") + content
    with component.open("ab") as file:
        file.write(CUSTOM_SECTION_ID + leb128(len(section)) + section)


def compiler_command(wit: Path, world: str) -> list[str]:
    """Returns the compiler with the options that generate the bindings that the SDK imports."""
    command = [tool(), "-d", str(wit), "-w", world, "--bindings-module", "wit_world"]
    for package, interfaces in INTERFACES.items():
        name, _, version = package.partition("@")
        for interface in interfaces.split():
            module = MODULE_NAMES.get(f"{name}/{interface}", interface.replace("-", "_"))
            command += ["--import-interface-name", f"{name}/{interface}@{version}={module}"]
    for interface, module in EXPORTS.items():
        command += ["--export-interface-name", f"{interface}={module}"]
    return command


def located(said: str, places: list[Path]) -> str:
    """Names files as they are called here: the build has each place under its number."""
    for number, place in enumerate(places):
        near = os.path.relpath(place)
        said = (f"{near}/" if near != "." else "").join(re.split(rf"(?<![^\s\"])/{number}/", said))
    return said


def run(command: list[str], places: list[Path]) -> None:
    """Runs componentize-py."""
    # A panic of the tool says where in the tool; what is wrong is above it.
    env = {**os.environ, "RUST_BACKTRACE": "0"}
    if sys.prefix != sys.base_prefix:
        # componentize-py takes packages from there, and without it from the machine, though this runs in a virtual environment.
        env.setdefault("VIRTUAL_ENV", sys.prefix)
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=env)
    if done.returncode != 0:
        if TOP_LEVEL_FAILED in done.stdout:
            # The errors have their own lines, and the traceback would add nothing.
            raise SystemExit(f"the build failed, because {TOP_LEVEL_FAILED}")
        said = located(done.stdout, places)
        raise SystemExit(f"{project_traceback(said)}{explained(said, env.get('VIRTUAL_ENV'))}")


def project_traceback(output: str) -> str:
    """Reduces the compiler's output to the exception of the project's code, if there is one."""
    # The compiler raises an AssertionError with the component's output, and then repeats the exception.
    found = re.search(r"^AssertionError: .*?^(Traceback .*?)(\n+Caused by:.*)?\Z", output, re.MULTILINE | re.DOTALL)
    return BUILD_FRAME.sub("", found[1]).rstrip() if found else f"componentize-py failed:\n{output}"


def explained(said: str, venv: str | None) -> str:
    """Returns advice if a package is missing, or has a part that is compiled for this machine."""
    packages = [path for path in Path(venv or os.devnull).glob("lib/*/site-packages") if path.is_dir()]
    parts = {part.relative_to(place).parts[0].split(".")[0] for place in packages for part in place.rglob("*.so")}
    named = sorted(part for part in parts if re.search(rf"\b{re.escape(part)}\b", said))
    if not named:
        install = os.environ.get("SHARDLOOM_PIP_INSTALL", "pip install PACKAGE")
        advice = f"\nPackages are loaded only from the project's virtual environment. To add one, run `{install}`"
        return advice if "ModuleNotFoundError" in said else ""
    return (
        f"\n{', '.join(named)}: contains native code, which cannot run in a component. Use a pure Python"
        " version of this package, or an alternative."
    )


def tool() -> str:
    """componentize-py: that beside this interpreter, as in a virtual environment, or that on the PATH."""
    beside = Path(sys.executable).parent / "componentize-py"
    found = str(beside) if beside.exists() else shutil.which("componentize-py")
    advice = f"run {sys.executable} -m pip install componentize-py=={COMPILER_VERSION}"
    if found is None:
        raise SystemExit(f"componentize-py is not installed: {advice}")
    version = subprocess.check_output([found, "--version"], text=True).split()[-1]
    if version != COMPILER_VERSION:
        raise SystemExit(f"the SDK needs componentize-py {COMPILER_VERSION}, but {found} is {version}: {advice}")
    return found


def main() -> None:
    """Reads the command line."""
    parser = argparse.ArgumentParser(description="Build a component from a Python handler.")
    parser.add_argument("handler", type=Path, help="the module that defines a class, Handler or IncomingHandler")
    parser.add_argument("-o", "--out", type=Path, required=True, help="the output file")
    parser.add_argument("--wit", type=Path, default=HERE.parent.parent / "wit", help="the WIT directory")
    parser.add_argument("-p", "--path", type=Path, action="append", default=[], help="an extra module directory")
    parser.add_argument("--world", help="the WIT world to target (default: inferred from the handler)")
    asked = parser.parse_args()
    if not asked.handler.is_file():
        raise SystemExit(f"{asked.handler}: no such file")
    componentize(asked.handler.resolve(), asked.out, asked.wit, asked.path, asked.world or world_of(asked.handler))


if __name__ == "__main__":
    main()
