"""Reads the one project setting that the SDK applies itself, instead of the test host."""

import re
from pathlib import Path


def project_streams() -> bool:
    """Returns whether the nearest `shardloom.toml` sets `stream = true`."""
    for directory in (Path.cwd(), *Path.cwd().parents):
        file = directory / "shardloom.toml"
        if file.is_file():
            # Python 3.10 has no TOML parser.
            return re.search(rb"(?m)^\s*(deploy\.)?stream\s*=\s*true\b", file.read_bytes()) is not None
    return False
