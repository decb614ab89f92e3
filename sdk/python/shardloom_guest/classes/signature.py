"""Converts a method's arguments and result, as its annotations specify."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ..failure import Invalid
from .codec import decode, encode
from .schema import Converter, Mismatch, checked_json, converter, read_json, type_hints, unchanged

Arguments = tuple[list[Any], dict[str, Any]]


class Signature:
    """The parameters of a function, in their order in the JSON array.

    That includes keyword-only parameters.
    """

    def __init__(self, name: str, function: Callable[..., Any], skip: int = 1, returns: Any = None) -> None:
        """`skip` is the number of leading parameters that the SDK supplies, such as `self`.

        `returns` replaces the function's return annotation.
        """
        self._name = name
        parameters = list(inspect.signature(function).parameters.values())
        if len(parameters) < skip:
            raise TypeError("its first parameter must be `self`")
        self._signature = inspect.Signature(parameters[skip:])
        hints = type_hints(function)
        returns = returns or hints.get("return", Any)
        self._fixed: list[tuple[inspect.Parameter, Converter]] = []
        self._rest: tuple[inspect.Parameter, Converter] | None = None
        for parameter in parameters[skip:]:
            if parameter.kind is parameter.VAR_KEYWORD or self._rest:
                raise TypeError(
                    f"arguments are a JSON array, so `{parameter}` cannot be passed; use a dataclass"
                )
            entry = parameter, converter(hints.get(parameter.name, Any))
            if parameter.kind is parameter.VAR_POSITIONAL:
                self._rest = entry
            else:
                self._fixed.append(entry)
        self._result = converter(returns)
        self._may_return_nothing = returns in (Any, type(None))

    def read_arguments(self, body: bytes) -> Arguments:
        """Parses and validates the body of a call. Raises Invalid."""
        try:
            values = decode(body.strip() or b"[]")
        except (ValueError, RecursionError) as error:
            raise Invalid(f"the arguments of {self._name} must be JSON: {error}") from None
        return self.convert_arguments(values if type(values) is list else [values])

    def convert_arguments(self, values: Sequence[Any]) -> Arguments:
        if len(values) > len(self._fixed) and self._rest is None:
            names = ", ".join(parameter.name for parameter, _ in self._fixed)
            raise Invalid(f"too many arguments for {self._name}({names}): got {len(values)}")
        positional: list[Any] = []
        keywords: dict[str, Any] = {}
        for index, (parameter, convert) in enumerate(self._fixed):
            if index < len(values):
                value = self._convert(parameter, convert, values[index])
            elif parameter.default is parameter.empty:
                raise Invalid(f"{self._name}: the argument {parameter.name} is missing")
            else:
                value = parameter.default
            if parameter.kind is parameter.KEYWORD_ONLY:
                keywords[parameter.name] = value
            else:
                positional.append(value)
        if self._rest:
            positional += (self._convert(*self._rest, value) for value in values[len(self._fixed) :])
        return positional, keywords

    def _convert(self, parameter: inspect.Parameter, convert: Converter, value: Any) -> Any:
        try:
            return convert(value)
        except Mismatch as mismatch:
            # JavaScript encodes an `undefined` argument as null.
            if value is None and parameter.default is not parameter.empty:
                return parameter.default
            raise Invalid(mismatch.describe(f"{self._name}: argument {parameter.name}")) from None
        except RecursionError:
            raise Invalid(f"{self._name}: argument {parameter.name} is nested too deeply") from None

    def write_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        """Encodes the body of a call. The receiver validates it, and applies its own trailing defaults."""
        if kwargs:
            try:
                given = self._signature.bind(*args, **kwargs).arguments
            except TypeError as error:
                raise TypeError(f"{self._name}: {error}") from None
            fixed = [parameter for parameter, _ in self._fixed]
            while fixed[-1].name not in given:
                fixed.pop()
            args = [given.get(parameter.name, parameter.default) for parameter in fixed]
        return encode(args, f"an argument of {self._name}")

    def write_result(self, result: object) -> bytes:
        if result is None and self._may_return_nothing:
            return b""
        return checked_json(result, self._result, f"the result of {self._name}")

    def read_result(self, body: bytes) -> Any:
        return read_json(body or b"null", self._result, f"the result of {self._name}")


class UntypedSignature:
    """Stands in for the signature of a method whose class is not available."""

    def __init__(self, name: str) -> None:
        self._name = name

    def write_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        if kwargs:
            raise TypeError(
                f"{self._name}: keyword arguments require the object's class; pass them by position"
            )
        return encode(args, f"an argument of {self._name}")

    def read_result(self, body: bytes) -> Any:
        return read_json(body or b"null", unchanged, f"the result of {self._name}")
