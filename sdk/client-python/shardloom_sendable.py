"""Checks that text can be sent. The errors of Python's codecs do not name the argument at fault."""

from collections.abc import Mapping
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
        check_header(f"headers[{name!r}]", value)


def url_segment(argument: str, text: str) -> str:
    try:
        return quote(text, safe="")
    except TypeError:
        raise TypeError(f"the {argument} must be a string, not {type(text).__name__}") from None
    except UnicodeEncodeError:
        raise ValueError(f"the {argument} is not valid Unicode: it contains a lone surrogate") from None
