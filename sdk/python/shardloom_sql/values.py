"""Converts parameters to SQL values, and SQL values to results."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .host import bindings
from .statement import parameter_names

Parameters = Sequence[Any] | Mapping[str, Any]
Converter = Callable[[bytes], Any]

#: The range of SQLite's integers.
INTEGER_MIN, INTEGER_MAX = -(1 << 63), (1 << 63) - 1

_BASIC_TYPES = {type(None), bool, int, float, str, bytes}


def bind(text: str, parameters: Parameters) -> tuple[list[Any], list[str]]:
    """Returns the values and names that `execute` of sql.wit takes."""
    if isinstance(parameters, Mapping):
        names = parameter_names(text)
        return [_sql_value(_look_up(parameters, name), name) for name in names], names
    if not (hasattr(parameters, "__getitem__") and hasattr(parameters, "__len__")):
        raise sqlite3.ProgrammingError(
            f"the parameters must be a sequence or a dict, got {type(parameters).__name__}:"
            " write a single value as `(value,)`"
        )
    return [_sql_value(parameters[index], index + 1) for index in range(len(parameters))], []


def _look_up(parameters: Mapping[str, Any], name: str) -> Any:
    if name == "?":
        raise sqlite3.ProgrammingError("a `?` has no name, but the parameters are a dict: pass a sequence")
    try:
        return parameters[name[1:]]
    except LookupError:
        raise sqlite3.ProgrammingError(f"You did not supply a value for binding parameter {name}.") from None


def _sql_value(value: Any, parameter: int | str) -> Any:
    if type(value) not in _BASIC_TYPES or (type(value), sqlite3.PrepareProtocol) in sqlite3.adapters:
        value = sqlite3.adapt(value, sqlite3.PrepareProtocol, value)
    if value is None:
        return bindings.SqlValue_Null()
    if isinstance(value, int):
        if not INTEGER_MIN <= value <= INTEGER_MAX:
            raise OverflowError(
                f"parameter {parameter} does not fit into SQLite's signed 64-bit INTEGER: store it as a str"
            )
        return bindings.SqlValue_Integer(int.__index__(value))
    if isinstance(value, float):
        return bindings.SqlValue_Real(float.__float__(value))
    if isinstance(value, str):
        if not value.isascii():
            # The bindings would trap on an unpaired surrogate.
            value.encode()
        return bindings.SqlValue_Text(str.__str__(value))
    try:
        return bindings.SqlValue_Blob(value if type(value) is bytes else memoryview(value).tobytes())
    except TypeError:
        raise sqlite3.ProgrammingError(
            f"Error binding parameter {parameter}: type '{type(value).__name__}' is not supported."
            " Pass None, int, float, str or bytes, or use register_adapter"
        ) from None


def column_name(column: str, detect_types: int) -> str:
    """Removes the type from a name such as `due [date]`."""
    if detect_types & sqlite3.PARSE_COLNAMES and "[" in column:
        return column.partition("[")[0].removesuffix(" ")
    return column


def column_converter(column: str, declared_type: str, detect_types: int) -> Converter | None:
    """Finds a converter from `register_converter`, by the rules of `sqlite3`."""
    names = []
    if detect_types & sqlite3.PARSE_COLNAMES:
        names += re.findall(r"\[([^\[\]]*)\]", column)[:1]
    if detect_types & sqlite3.PARSE_DECLTYPES:
        names += re.split("[ (]", declared_type)[:1]
    return next(filter(None, (sqlite3.converters.get(name.upper()) for name in names)), None)


def convert(value: Any, converter: Converter | None, text_factory: Callable[[bytes], Any]) -> Any:
    """Applies a column's converter, or else the text factory."""
    if converter is not None and value is not None:
        data = value if isinstance(value, bytes) else str(value).encode()
        # `sqlite3` treats an empty value as NULL.
        return converter(data) if data else None
    return text_factory(value.encode()) if isinstance(value, str) and text_factory is not str else value
