"""The hash of the built-in shard function. It mirrors `runtime/sharding/src/key.rs`, which never changes."""

SECRET = (0xA076_1D64_78BD_642F, 0xE703_7ED1_A0B4_28DB, 0x8EBC_6AF0_9C88_C6E3)
BLOCK_BYTES = 16
WORD_MASK = (1 << 64) - 1


def hash_key(key: str | bytes) -> int:
    data = key.encode() if isinstance(key, str) else key
    length = len(data)

    def word(offset: int, size: int = 8) -> int:
        return int.from_bytes(data[offset : offset + size], "little")

    seed = SECRET[0]
    for offset in range(0, length - BLOCK_BYTES, BLOCK_BYTES):
        seed = _fold(word(offset) ^ SECRET[1], word(offset + 8) ^ seed)

    first = last = 0
    if length >= 8:
        first = word(max(0, length - BLOCK_BYTES))
        last = word(length - 8)
    elif length >= 4:
        first = word(0, 4)
        last = word(length - 4, 4)
    elif length > 0:
        first = data[0] << 16 | data[length // 2] << 8 | data[-1]
    mixed = _fold(first ^ SECRET[1], last ^ seed)
    return _fold(mixed ^ SECRET[2], length ^ SECRET[1])


def _fold(a: int, b: int) -> int:
    product = a * b
    return (product & WORD_MASK) ^ (product >> 64)
