"""Reads the one project setting that the SDK applies itself, instead of the test host."""

import re
from pathlib import Path

from shardloom_text_file import read_text_file


def project_streams() -> bool:
    """Returns whether the nearest `shardloom.toml` sets `stream = true`."""
    for directory in (Path.cwd(), *Path.cwd().parents):
        file = directory / "shardloom.toml"
        if file.is_file():
            text = read_text_file(file)
            # Python 3.10 has no TOML parser.
            return re.search(r"(?m)^\s*(deploy\.)?stream\s*=\s*true\b", text) is not None
    return False
