"""Prepares values for sending. The errors of Python's codecs do not name the argument at fault."""

import io
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote


def check_header(option: str, value: object) -> None:
    """Rejects text that a header cannot carry. The error omits the value, which may be a credential."""
    # http.client accepts any value with `encode`, such as a framework's lazy string.
    if not (hasattr(value, "encode") or isinstance(value, (bytes, bytearray, memoryview, int))):
        raise TypeError(f"{option} must be a string, not {type(value).__name__}")
    if isinstance(value, str) and not value.isascii() and max(value) > "\xff":
        raise ValueError(f"{option} has a character that an HTTP header cannot carry: percent-encode it")


def check_headers(headers: Mapping[str, str]) -> None:
    for name, value in headers.items():
        if not name.isascii():
            raise ValueError(f"headers[{name!r}] has a name that is not ASCII")
        # All such calls would share one key, and only the first would run.
        if isinstance(value, bool) and name.lower() == "idempotency-key":
            raise TypeError("the idempotency key must be a string, not bool")
        check_header(f"headers[{name!r}]", value)


def with_header(headers: Mapping[str, str], name: str, value: str) -> dict[str, str]:
    """Returns a copy in which the lower-case `name` replaces its other spellings."""
    return {other: text for other, text in headers.items() if other.lower() != name} | {name: value}


def idempotency_key_of(option: str | None) -> str | None:
    """`False`, as from `retry and order_id`, gives no key."""
    return None if isinstance(option, bool) and not option else option


def read_body(body: Any) -> bytes:
    """Reads any body that `http.client` accepts, so that every attempt sends the same bytes."""
    if isinstance(body, str):
        return body.encode()
    if body is None or isinstance(body, bytes):
        return body or b""
    if isinstance(body, dict) and body:
        raise TypeError("the body must be a string or bytes: encode a dict with json.dumps")
    if hasattr(body, "read"):
        content = bytearray()
        while block := body.read(io.DEFAULT_BUFFER_SIZE):
            # This is the encoding that `http.client` uses for text files.
            content += block.encode("latin-1") if isinstance(block, str) else block
        return bytes(content)
    try:
        return bytes(memoryview(body))
    except TypeError:
        # Each block is copied at once, because an iterator may reuse its buffer.
        return b"".join(bytes(memoryview(block)) for block in body if block)


def url_segment(argument: str, text: str) -> str:
    try:
        return quote(text, safe="")
    except TypeError:
        raise TypeError(f"the {argument} must be a string, not {type(text).__name__}") from None
    except UnicodeEncodeError:
        raise ValueError(f"the {argument} is not valid Unicode: it contains a lone surrogate") from None
