"""Converts Python values to and from JSON text."""

from __future__ import annotations

import dataclasses
import json
import re
from datetime import date, time
from enum import Enum
from typing import Any, NoReturn

#: Classes whose JSON form is their text. They are named, so that a component imports only those it uses.
TEXT_CLASSES = {("decimal", "Decimal"), ("uuid", "UUID")}
#: Matches the JSON of every key that was not a string.
_CONVERTED_KEY = re.compile(rb'"(?:-?[0-9][^"]*|true|false|null)":')


def _plain(value: Any) -> Any:
    """Converts one level of a value that `json` cannot encode."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, (date, time)):
        return value.isoformat()
    # A mapping, or an SQL row.
    if hasattr(value, "keys") and hasattr(value, "__getitem__") and not isinstance(value, type):
        return dict(value)
    if isinstance(value, (set, frozenset)):
        # The order of a set differs between builds.
        return sorted(value, key=_encoder.encode)
    if (type(value).__module__, type(value).__name__) in TEXT_CLASSES:
        return str(value)
    fix = "encode it as Base64" if isinstance(value, bytes) else "use a dataclass, dict, list, str or number"
    raise TypeError(f"it contains a value of type {type(value).__name__}; {fix}")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON value")


_encoder = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False, default=_plain)
_decoder = json.JSONDecoder(parse_constant=_reject_constant)


def encode(value: object, subject: str) -> bytes:
    """Returns UTF-8 JSON. `subject` names the value in the TypeError for one that has no JSON form."""
    try:
        # An unpaired surrogate becomes an escape, as in JavaScript.
        return _encoder.encode(value).encode("utf-8", "backslashreplace")
    except (TypeError, ValueError) as error:
        raise TypeError(f"{subject} is not JSON: {error}") from None


def check_keys(value: object, data: bytes, subject: str, alternative: str = "") -> None:
    """Raises TypeError if a dict's key would come back as a string. `data` is the value's JSON.

    A dataclass is skipped, because its annotations restore its keys.
    """
    pending = [value] if _CONVERTED_KEY.search(data) else []
    for part in pending:
        if isinstance(part, (list, tuple)):
            pending.extend(part)
        elif isinstance(part, dict):
            for key in part:
                if not isinstance(key, str):
                    raise TypeError(
                        f"{subject} has the key {key!r}, which would be read back as a string: "
                        f"use str keys{alternative}"
                    )
            pending.extend(part.values())


def decode(data: bytes) -> Any:
    """Parses UTF-8 JSON, or raises ValueError."""
    return _decoder.decode(data.decode())
