"""What Python imports by itself, and only when it is needed: a guest has no files, so it is to be there before."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.util import find_spec

from shardloom_files import keep

#: Behind `strptime`, `str.encode("idna")`, addresses in URLs, and the texts of exceptions.
MODULES = ["_strptime", "ipaddress", "stringprep", "traceback", "unicodedata"]
#: Encodings of files that people still have, and those of names.
ENCODINGS = [
    "ascii",
    "cp437",
    "cp850",
    *(f"cp125{number}" for number in range(9)),
    "idna",
    *(f"iso8859_{number}" for number in [*range(1, 12), 13, 14, 15, 16]),
    "koi8_r",
    "latin_1",
    "mac_roman",
    "punycode",
    "utf_16",
    "utf_16_be",
    "utf_16_le",
    "utf_32",
    "utf_8_sig",
]

#: Time zones that were read while the component was built: Python finds them as long as somebody holds them.
zones: list[object] = []


def preload() -> None:
    """Imports them, if this is a component that is being built."""
    if sys.platform != "wasi":
        return
    for name in [*MODULES, *(f"encodings.{name}" for name in ENCODINGS)]:
        import_module(name)
    # The zones are a package of their own, and no small one: who imports neither pays nothing.
    if not zones and "zoneinfo" in sys.modules and find_spec("tzdata") is not None:
        from zoneinfo import ZoneInfo, available_timezones

        zones.extend(ZoneInfo(key) for key in sorted(available_timezones()))
        # Without this list, `available_timezones` says that there are none.
        keep(f"{import_module('tzdata').__path__[0]}/zones")
