"""Reads and writes the sections of WebAssembly modules and components."""

from __future__ import annotations

from pathlib import Path

#: The magic number and the version, which precede the sections.
HEADER_BYTES = 8
CUSTOM_SECTION = 0

#: A section's ID and content.
Section = tuple[int, bytes]


class Reader:
    def __init__(self, data: bytes, offset: int = 0) -> None:
        self._data = data
        self.offset = offset

    def byte(self) -> int:
        self.offset += 1
        return self._data[self.offset - 1]

    def number(self) -> int:
        byte = self.byte()
        return byte if byte < 0x80 else byte & 0x7F | self.number() << 7

    def sized(self) -> bytes:
        size = self.number()
        self.offset += size
        return self._data[self.offset - size : self.offset]

    def rest(self) -> bytes:
        return self._data[self.offset :]


def leb128(number: int) -> bytes:
    low, high = number & 0x7F, number >> 7
    return bytes([low | 0x80]) + leb128(high) if high else bytes([low])


def sized(content: bytes) -> bytes:
    return leb128(len(content)) + content


def read_sections(binary: bytes) -> list[Section]:
    reader, sections = Reader(binary, HEADER_BYTES), []
    while reader.offset < len(binary):
        sections.append((reader.byte(), reader.sized()))
    return sections


def with_sections(binary: bytes, sections: list[Section]) -> bytes:
    """Replaces all sections of a module or component."""
    return b"".join([binary[:HEADER_BYTES], *(bytes([kind]) + sized(content) for kind, content in sections)])


def append_custom_section(component: Path, name: str, content: bytes) -> None:
    with component.open("ab") as file:
        file.write(bytes([CUSTOM_SECTION]) + sized(sized(name.encode()) + content))
