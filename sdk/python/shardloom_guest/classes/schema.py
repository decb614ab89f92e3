"""Builds converters from type annotations.

A converter validates a parsed JSON value and returns it as that type.
"""

from __future__ import annotations

import dataclasses
import json
import math
import operator
import sys
import types
import typing
from collections import abc
from collections.abc import Callable
from datetime import date, time
from enum import Enum
from functools import reduce
from typing import Any, Literal, TypeVar, get_args, get_origin

from .codec import TEXT_CLASSES, decode, encode

Converter = Callable[[Any], Any]

#: Characters of a rejected value that an error quotes: enough to recognize it.
EXCERPT_CHARS_MAX = 40

_COLLECTIONS: dict[object, type] = {
    list: list,
    abc.Sequence: list,
    abc.MutableSequence: list,
    abc.Collection: list,
    abc.Iterable: list,
    set: set,
    abc.Set: set,
    frozenset: frozenset,
}
_MAPPINGS = (dict, abc.Mapping, abc.MutableMapping)
#: Wrappers that do not change the JSON form. Some are in `typing_extensions` before Python 3.13.
_QUALIFIERS = ("Annotated", "Final", "NotRequired", "ReadOnly", "Required")

#: The converters of classes and aliases. An entry exists while it is being built, so a type can contain
#: itself.
_named: dict[object, Converter] = {}


class Mismatch(Exception):
    """A value does not have its declared type."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem)
        self.problem = problem
        #: The location within the value, such as `.items[2]`.
        self.path = ""

    def describe(self, subject: str) -> str:
        return f"{subject}{self.path}: {self.problem}"


def converter(annotation: Any) -> Converter:
    """Raises TypeError if the type has no JSON form."""
    if annotation is Any or annotation is object or isinstance(annotation, TypeVar):
        return unchanged
    if annotation is None:
        return _none
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if origin in _SCALARS:
        return _SCALARS[origin]
    if _qualifier(annotation):
        return converter(arguments[0])
    if origin is Literal:
        return _choice(arguments)
    if origin is typing.Union or origin is types.UnionType:
        return _union(arguments)
    if origin is tuple:
        if arguments and arguments[-1] is not ...:
            return _tuple([converter(argument) for argument in arguments])
        return _collection(tuple, converter(arguments[0] if arguments else Any))
    if origin in _COLLECTIONS:
        return _collection(_COLLECTIONS[origin], converter(arguments[0] if arguments else Any))
    if origin in _MAPPINGS:
        return _mapping(*(arguments or (str, Any)))
    if annotation not in _named:
        _named[annotation] = lambda value: _named[annotation](value)
        try:
            _named[annotation] = _named_type(origin, arguments)
        except BaseException:
            del _named[annotation]
            raise
    return _named[annotation]


def checked_json(value: object, convert: Converter, subject: str) -> bytes:
    """Encodes a value that the program produced. Raises TypeError if it does not have its declared type."""
    data = encode(value, subject)
    if convert is not unchanged:
        read_json(data, convert, subject)
    return data


def read_json(data: bytes, convert: Converter, subject: str) -> Any:
    """Decodes a value that the program produced. Raises TypeError if it does not have its declared type."""
    try:
        return convert(decode(data))
    except Mismatch as mismatch:
        raise TypeError(mismatch.describe(subject)) from None
    except ValueError as error:
        raise TypeError(f"{subject} is not JSON: {error}") from None


def type_hints(owner: Any) -> dict[str, Any]:
    """Resolves the annotations of a function or class."""
    try:
        hints = typing.get_type_hints(owner, include_extras=True)
        if sys.version_info < (3, 11):
            module = sys.modules.get(owner.__module__)
            names = getattr(owner, "__globals__", None) or getattr(module, "__dict__", {})
            return {name: _resolve_strings(hint, names) for name, hint in hints.items()}
        return hints
    except NameError as error:
        raise TypeError(
            f"{error}: annotations are used at run time, so define or import the type at the top level "
            "of the module, outside `if TYPE_CHECKING`"
        ) from None


def _resolve_strings(hint: Any, names: dict[str, Any]) -> Any:
    """Resolves forward references such as `list["Tree"]`, which Python 3.10 leaves as strings."""
    if isinstance(hint, str):
        return _resolve_strings(eval(hint, names), names)
    if type(hint) is types.GenericAlias:
        arguments = tuple(_resolve_strings(each, names) for each in get_args(hint))
        return types.GenericAlias(get_origin(hint), arguments)
    if get_origin(hint) in (typing.Union, types.UnionType):
        return reduce(operator.or_, (_resolve_strings(each, names) for each in get_args(hint)))
    return hint


def unchanged(value: Any) -> Any:
    return value


def _expected(description: str, value: Any) -> Mismatch:
    excerpt = json.dumps(value)
    if len(excerpt) > EXCERPT_CHARS_MAX:
        excerpt = f"{excerpt[:EXCERPT_CHARS_MAX]}..."
    return Mismatch(f"expected {description}, got {excerpt}")


def _member(convert: Converter, value: Any, key: str | int) -> Any:
    try:
        return convert(value)
    except Mismatch as mismatch:
        mismatch.path = (f"[{key}]" if isinstance(key, int) else f".{key}") + mismatch.path
        raise


def _none(value: Any) -> None:
    if value is not None:
        raise _expected("null", value)


def _bool(value: Any) -> bool:
    if type(value) is not bool:
        raise _expected("a boolean", value)
    return value


def _int(value: Any) -> int:
    if type(value) is int or (type(value) is float and value.is_integer()):
        return int(value)
    raise _expected("an integer", value)


def _float(value: Any) -> float:
    try:
        if type(value) in (int, float) and math.isfinite(value):
            return float(value)
    except OverflowError:
        pass
    raise _expected("a number", value)


def _str(value: Any) -> str:
    if type(value) is not str:
        raise _expected("a string", value)
    try:
        value.isascii() or value.encode()
    except UnicodeEncodeError:
        raise _expected("a string without unpaired surrogates", value) from None
    return value


_SCALARS: dict[object, Converter] = {type(None): _none, bool: _bool, int: _int, float: _float, str: _str}


def _qualifier(annotation: Any) -> str | None:
    origin = get_origin(annotation)
    name = getattr(origin, "_name", None) or getattr(origin, "__name__", None)
    return name if name in _QUALIFIERS else None


def _choice(choices: tuple[Any, ...]) -> Converter:
    options = [(choice.value if isinstance(choice, Enum) else choice, choice) for choice in choices]
    description = " or ".join(encode(form, "a choice").decode() for form, _ in options)

    def convert(value: Any) -> Any:
        for form, choice in options:
            if form == value and isinstance(form, bool) == isinstance(value, bool):
                return choice
        raise _expected(description, value)

    return convert


def _union(members: tuple[Any, ...]) -> Converter:
    """Takes the first member that matches."""
    is_optional = type(None) in members
    converters = [converter(member) for member in members if member is not type(None)]

    def convert(value: Any) -> Any:
        if value is None and is_optional:
            return None
        if type(value) is int and int in members:
            return value
        mismatches = []
        for member in converters:
            try:
                return member(value)
            except Mismatch as mismatch:
                mismatches.append(mismatch)
        if len(mismatches) == 1:
            raise mismatches[0]
        problems = "; ".join(each.describe("").lstrip(".: ") for each in mismatches)
        raise Mismatch(f"no member of the union matches ({problems})")

    return convert


def _collection(build: type, item: Converter) -> Converter:
    def convert(value: Any) -> Any:
        if type(value) is not list:
            raise _expected("an array", value)
        items = [_member(item, each, index) for index, each in enumerate(value)]
        try:
            return build(items)
        except TypeError:
            raise _expected("an array of hashable values", value) from None

    return convert


def _tuple(items: list[Converter]) -> Converter:
    def convert(value: Any) -> tuple[Any, ...]:
        if type(value) is not list or len(value) != len(items):
            raise _expected(f"an array of length {len(items)}", value)
        return tuple(_member(item, value[index], index) for index, item in enumerate(items))

    return convert


def _mapping(key_type: Any, value_type: Any) -> Converter:
    key, item = converter(key_type), converter(value_type)
    if key not in (_str, _int, unchanged) and get_origin(key_type) is not Literal:
        if not (isinstance(key_type, type) and issubclass(key_type, (str, int))):
            raise TypeError(f"{_name(key_type)} cannot be the key of a JSON object; use str or int")

    def convert_key(text: str) -> Any:
        try:
            return key(text)
        except Mismatch as mismatch:
            try:
                return key(int(text))
            except ValueError:
                raise mismatch from None

    def convert(value: Any) -> dict[Any, Any]:
        if type(value) is not dict:
            raise _expected("an object", value)
        return {_member(convert_key, name, name): _member(item, each, name) for name, each in value.items()}

    return convert


def _named_type(origin: Any, arguments: tuple[Any, ...]) -> Converter:
    parameters = getattr(origin, "__parameters__", None) or getattr(origin, "__type_params__", ())
    bindings = dict(zip(parameters, arguments, strict=False))

    def fields() -> dict[str, Any]:
        return {name: _substitute(hint, bindings) for name, hint in type_hints(origin).items()}

    if hasattr(origin, "__supertype__"):
        return converter(origin.__supertype__)
    if type(origin).__name__ == "TypeAliasType":
        return converter(_substitute(origin.__value__, bindings))
    if isinstance(origin, type):
        if issubclass(origin, Enum):
            return _choice(tuple(origin))
        if dataclasses.is_dataclass(origin):
            return _dataclass(origin, fields())
        if hasattr(origin, "__required_keys__"):
            return _typed_dict(origin.__required_keys__, fields())
        if issubclass(origin, tuple) and hasattr(origin, "_fields"):
            hints = fields()
            items = _tuple([converter(hints.get(name, Any)) for name in origin._fields])
            return lambda value: origin(*items(value))
        if issubclass(origin, (date, time)):
            # Python 3.10 does not parse the suffix that JavaScript writes.
            return _parsed(lambda text: origin.fromisoformat(text.replace("Z", "+00:00")), origin)
        if (origin.__module__, origin.__name__) in TEXT_CLASSES:
            return _parsed(origin, origin)
    fix = (
        "use a str with Base64"
        if origin is bytes
        else "use a dataclass, TypedDict, list, dict, str or number"
    )
    raise TypeError(f"{_name(origin)} has no JSON form; {fix}")


def _substitute(hint: Any, bindings: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return bindings.get(hint, Any)
    parameters = getattr(hint, "__parameters__", ()) if bindings and get_origin(hint) else ()
    return hint[tuple(bindings.get(each, Any) for each in parameters)] if parameters else hint


def _record(hints: dict[str, Any], required: set[str]) -> Converter:
    """Ignores unknown fields, so that an older version can read the values of a newer one."""
    fields = {name: converter(hint) for name, hint in hints.items()}

    def convert(value: Any) -> dict[str, Any]:
        if type(value) is not dict:
            raise _expected("an object", value)
        if not required <= value.keys():
            raise Mismatch(f"the field {min(required - value.keys())} is missing")
        return {name: _member(field, value[name], name) for name, field in fields.items() if name in value}

    return convert


def _typed_dict(required_keys: frozenset[str], hints: dict[str, Any]) -> Converter:
    # `__required_keys__` misses the qualifiers in annotations that are strings.
    required = {
        name
        for name, hint in hints.items()
        if _qualifier(hint) == "Required" or (name in required_keys and _qualifier(hint) != "NotRequired")
    }
    return _record(hints, required)


def _dataclass(cls: Any, hints: dict[str, Any]) -> Converter:
    fields = dataclasses.fields(cls)
    required = {
        field.name
        for field in fields
        if field.init
        and field.default is dataclasses.MISSING
        and field.default_factory is dataclasses.MISSING
    }
    record = _record({field.name: hints[field.name] for field in fields if field.init}, required)

    def convert(value: Any) -> Any:
        values = record(value)
        try:
            return cls(**values)
        except ValueError as error:
            # `__post_init__` rejected the values.
            raise Mismatch(str(error)) from None

    return convert


def _parsed(parse: Callable[[str], Any], cls: type) -> Converter:
    def convert(value: Any) -> Any:
        try:
            return parse(_str(value))
        except (ValueError, ArithmeticError):
            raise _expected(f"a {cls.__name__} as a string", value) from None

    return convert


def _name(annotation: Any) -> str:
    return getattr(annotation, "__name__", None) or repr(annotation)
