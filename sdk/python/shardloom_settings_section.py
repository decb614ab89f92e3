"""Writes a class's declared settings into its component."""

from __future__ import annotations

from pathlib import Path

SECTION_NAME = b"shardloom-settings"
CUSTOM_SECTION_ID = b"\0"


def append_settings(component: Path, settings: bytes) -> None:
    content = _leb128(len(SECTION_NAME)) + SECTION_NAME + settings
    with component.open("ab") as file:
        file.write(CUSTOM_SECTION_ID + _leb128(len(content)) + content)


def _leb128(number: int) -> bytes:
    low, high = number & 0x7F, number >> 7
    return bytes([low | 0x80]) + _leb128(high) if high else bytes([low])
