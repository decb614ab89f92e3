"""Patches a memory leak in the runtime that componentize-py links into every component.

`maybe_pop_list` in its `runtime/src/lib.rs` copies each `bytes` value that goes to the host, and never frees
the copy. An instance would run out of memory once it has written, sent or returned `memory_bytes` in total.

The patch wraps the runtime's export `wit_dylib_pop_list`, and adds the copy to the allocations that the
runtime frees when the host has read the arguments or the result.
"""

from __future__ import annotations

from pathlib import Path

from shardloom_wasm import Reader, leb128, read_sections, sized, with_sections

#: The output of `componentize-py --version`. Without the leak, the patch would free memory twice.
LEAKING_VERSION = "componentize-py 0.25.1"
POP_LIST = b"wit_dylib_pop_list"
DEALLOC_BYTES = b"wit_dylib_dealloc_bytes"

#: The section of a component that holds a module.
MODULE_SECTION = 1
IMPORT_SECTION, FUNCTION_SECTION, EXPORT_SECTION, CODE_SECTION = 2, 3, 7, 10
FUNCTION, TABLE, MEMORY = 0, 1, 2


def fix_leak(component: Path) -> None:
    binary = component.read_bytes()
    sections = read_sections(binary)
    [index] = (index for index, section in enumerate(sections) if _is_runtime(*section))
    sections[index] = MODULE_SECTION, _patched(sections[index][1])
    component.write_bytes(with_sections(binary, sections))


def _is_runtime(kind: int, content: bytes) -> bool:
    return kind == MODULE_SECTION and sized(POP_LIST) in dict(read_sections(content)).get(EXPORT_SECTION, b"")


def _patched(module: bytes) -> bytes:
    sections = read_sections(module)
    contents = dict(sections)
    imported = _count_imported_functions(contents[IMPORT_SECTION])
    reader = Reader(contents[FUNCTION_SECTION])
    types = [reader.number() for _ in range(reader.number())]
    reader = Reader(contents[EXPORT_SECTION])
    exports = {reader.sized(): (reader.byte(), reader.number()) for _ in range(reader.number())}

    pop_list, dealloc_bytes = exports[POP_LIST][1], exports[DEALLOC_BYTES][1]
    # The wrapper is the last function, so that no index changes.
    exports[POP_LIST] = FUNCTION, imported + len(types)
    entries = [sized(name) + bytes([kind]) + leb128(index) for name, (kind, index) in exports.items()]
    changed = {
        FUNCTION_SECTION: _appended(contents[FUNCTION_SECTION], leb128(types[pop_list - imported])),
        EXPORT_SECTION: leb128(len(entries)) + b"".join(entries),
        CODE_SECTION: _appended(contents[CODE_SECTION], sized(_wrapper(pop_list, dealloc_bytes))),
    }
    return with_sections(module, [(kind, changed.get(kind, content)) for kind, content in sections])


def _wrapper(pop_list: int, dealloc_bytes: int) -> bytes:
    """Returns the code of `(context, type, out) -> length`. `*out` is the copy of the bytes, or null."""
    return b"".join(
        [
            b"\x01\x01\x7f",  # (local $length i32)
            b"\x20\x00\x20\x01\x20\x02",  # local.get $context, $type, $out
            b"\x10" + leb128(pop_list),  # call
            b"\x21\x03",  # local.set $length
            b"\x20\x02\x28\x02\x00",  # i32.load $out
            b"\x04\x40",  # if
            b"\x20\x00",  # local.get $context
            b"\x20\x02\x28\x02\x00",  # i32.load $out
            b"\x20\x03",  # local.get $length
            b"\x41\x01\x41\x01",  # i32.const 1 (alignment), i32.const 1 (deferred)
            b"\x10" + leb128(dealloc_bytes),  # call
            b"\x0b",  # end
            b"\x20\x03\x0b",  # local.get $length, end
        ]
    )


def _appended(vector: bytes, entry: bytes) -> bytes:
    reader = Reader(vector)
    return leb128(reader.number() + 1) + reader.rest() + entry


def _count_imported_functions(section: bytes) -> int:
    reader, count = Reader(section), 0
    for _ in range(reader.number()):
        _module, _name, kind = reader.sized(), reader.sized(), reader.byte()
        if kind == FUNCTION:
            count += 1
            reader.number()
        elif kind in (TABLE, MEMORY):
            if kind == TABLE:
                reader.byte()
            has_maximum = reader.byte() & 1
            for _ in range(1 + has_maximum):
                reader.number()
        else:
            # A global has a type and a mutability, and a tag has an attribute and a type.
            reader.byte()
            reader.number()
    return count
