"""One real node for all tests in this process. The first test that needs it starts it."""

import atexit
import os
import socket
import subprocess
import tempfile
import unittest
from contextlib import ExitStack
from functools import cache
from pathlib import Path

from shardloom_componentize import HERE, componentize, tool, world_of

PROGRAM = os.environ.get("SHARDLOOM_BIN", "shardloom")

_resources = ExitStack()
atexit.register(_resources.close)


@cache
def _directory() -> Path:
    return Path(_resources.enter_context(tempfile.TemporaryDirectory()))


@cache
def address() -> str:
    """Returns the node's host and port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    flags = ["--nodes", "1", "--shards", "4", "--http-port", str(port), "--data", str(_directory() / "data")]
    # Beside other suites, a debug build can need minutes to compile the interpreter.
    environment = {**os.environ, "SHARDLOOM_SET": "timings.compile_ms=500000"}
    node = subprocess.Popen([PROGRAM, "dev", *flags], stdout=subprocess.PIPE, text=True, env=environment)
    _resources.enter_context(node)
    _resources.callback(node.kill)
    if not any("serves" in line for line in node.stdout):
        raise AssertionError("the node did not start")
    return f"127.0.0.1:{port}"


def command(*arguments: str) -> str:
    """Runs a CLI command against the node, and returns its output."""
    line = [PROGRAM, *arguments, "--server", f"http://{address()}"]
    result = subprocess.run(line, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def build(source: Path, name: str, packages: list[Path] | None = None) -> Path:
    """Builds the component of a workload. Skips the test if the compiler is not installed."""
    try:
        tool()
    except SystemExit as missing:
        raise unittest.SkipTest(str(missing)) from None
    component = _directory() / f"{name}.wasm"
    componentize(source, component, HERE.parent.parent / "wit", packages or [], world_of(source))
    return component
