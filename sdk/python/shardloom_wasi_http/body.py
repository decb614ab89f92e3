"""The headers and body of an incoming message. The body can be read whole or in chunks."""

from __future__ import annotations

from collections.abc import Iterator

Headers = list[tuple[str, str]]


class Content:
    """The bytes of a body. A stream is read on demand."""

    def __init__(self, source: bytes | Iterator[bytes]) -> None:
        self.cached: bytes | None = None
        self._stream: Iterator[bytes] = iter(())
        self._is_streamed = False
        if isinstance(source, Iterator):
            self._stream = source
        else:
            self.cached = source

    def whole(self) -> bytes:
        if self.cached is None:
            self.check_unread()
            self.cached = b"".join(self.parts())
        return self.cached

    def check_unread(self) -> None:
        if self._is_streamed:
            raise RuntimeError("cannot read the whole body after streaming it")

    def parts(self) -> Iterator[bytes]:
        """Returns the unread chunks."""
        if self.cached is not None:
            return iter([self.cached] if self.cached else [])
        self._is_streamed = True
        return self._stream


class Body:
    """The descriptor of a message's `body` attribute, which reads the body on first access."""

    def __get__(self, message: object, _: type) -> bytes:
        if message is None:
            # This tells a dataclass that the field has no default.
            raise AttributeError("body")
        return self.content(message).whole()

    def __set__(self, message: object, source: bytes | Iterator[bytes]) -> None:
        vars(message)["body"] = Content(source)

    @staticmethod
    def content(message: object) -> Content:
        content = vars(message)["body"]
        assert isinstance(content, Content)
        return content


BODY = Body()


class Message:
    """An incoming request or response."""

    headers: Headers

    def header(self, name: str) -> str | None:
        """Returns the first header with this name."""
        lower = name.lower()
        return next((value for other, value in self.headers if other == lower), None)

    def parts(self) -> Iterator[bytes]:
        """Yields the body's chunks as they arrive. `body` is unavailable afterwards."""
        return Body.content(self).parts()


def set_default_header(headers: Headers, name: str, value: str) -> None:
    """Adds a header unless it is present. `name` must be lowercase."""
    if not any(other.lower() == name for other, _ in headers):
        headers.append((name, value))
