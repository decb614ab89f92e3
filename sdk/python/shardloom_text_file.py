"""Decodes a project's text files with the same rules as the CLI."""

import codecs
import os


def read_text_file(path: str | os.PathLike[str]) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark. Raises a ValueError for anything else."""
    with open(path, "rb") as file:
        data = file.read()
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return data.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError as error:
        raise ValueError(f"{path} is not UTF-8 (at byte {error.start}): save it as UTF-8") from None
