"""Reads a range of rows page by page, in either direction. The state and buckets share it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from shardloom_text import bytes_of

try:
    from wit_world.imports import ranges
except ImportError:
    # Other runtimes lack the interface, so the build omits it from an HTTP component without a scan.
    ranges = None  # type: ignore[assignment,unused-ignore]

#: The host's maximum rows per page.
PAGE_ROWS = 1000
OMITTED = (
    "the build omitted bucket scans because the handler's own files never name them:"
    " add `import shardloom_scan` to the handler"
)

Bound = str | bytes | None
RawRow = tuple[bytes, bytes]
Page = list[RawRow]


@dataclass(frozen=True)
class Scan:
    """The keys from `start` (inclusive) to `end` (exclusive, or unbounded if None)."""

    start: bytes
    end: bytes | None
    reverse: bool

    @staticmethod
    def of(prefix: Bound, start: Bound, end: Bound, reverse: bool) -> Scan:
        """Converts a handler's arguments."""
        if prefix is None:
            return Scan(bytes_of(start or b""), None if end is None else bytes_of(end), bool(reverse))
        if start is not None or end is not None:
            raise TypeError("a scan accepts either a prefix or start and end, but not both")
        trimmed = bytes_of(prefix).rstrip(b"\xff")
        prefix_end = trimmed[:-1] + bytes([trimmed[-1] + 1]) if trimmed else None
        return Scan(bytes_of(prefix), prefix_end, bool(reverse))

    def rows(self, limit: int | None, read_page: Callable[[Scan, int], Page]) -> Iterator[RawRow]:
        """Yields keys and values. It never requests more rows than the limit still allows."""
        unread = self
        while limit is None or limit > 0:
            page = read_page(unread, PAGE_ROWS if limit is None else min(limit, PAGE_ROWS))
            if not page:
                return
            yield from page
            limit = None if limit is None else limit - len(page)
            last = page[-1][0]
            unread = replace(unread, end=last) if self.reverse else replace(unread, start=last + b"\0")


def read_range(bucket: str | None, scan: Scan, limit: int) -> Page:
    """Reads one page of a bucket, or of the state if `bucket` is None."""
    if ranges is None:
        raise RuntimeError(OMITTED)
    page: Page = ranges.scan(bucket, scan.start, scan.end, limit, scan.reverse)
    return page
