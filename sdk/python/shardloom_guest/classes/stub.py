"""Stand-ins for objects, whose methods encode a call and pass it to a function."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..failure import Invalid
from .definition import Definition
from .methods import Kind
from .signature import UntypedSignature

#: Takes a method's name and body. Returns the body of the reply, or None if the call is one-way.
Transport = Callable[[str, bytes], bytes | None]


class Stub:
    """Without a definition, it accepts every method name."""

    def __init__(self, definition: Definition | None, transport: Transport, kind: Kind | None = None) -> None:
        """`kind` is the only kind of method that the transport can reach."""
        self.__definition = definition
        self.__transport = transport
        self.__kind = kind

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name.startswith("__"):
            raise AttributeError(name)
        method = self.__definition.method(name) if self.__definition else None
        if method and self.__kind not in (None, method.kind):
            raise TypeError(
                f"{method.function.__qualname__} is not a @{self.__kind}: call it with `self.send`"
            )
        signature = method.signature if method else UntypedSignature(name)

        def invoke(*args: Any, **kwargs: Any) -> Any:
            body = signature.write_arguments(args, kwargs)
            if method:
                # Otherwise the mistake would surface later, as a dead letter.
                try:
                    method.signature.read_arguments(body)
                except Invalid as error:
                    raise TypeError(str(error)) from None
            reply = self.__transport(name, body)
            return None if reply is None else signature.read_result(reply)

        return invoke
