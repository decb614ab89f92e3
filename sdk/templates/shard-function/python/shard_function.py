"""Keeps all keys of a tenant on one shard. The tenant is the text before the first `:` or `/`."""


def shard_of(key: str, shard_count: int) -> int:
    tenant = key.partition(":")[0].partition("/")[0]
    return fnv1a(tenant) % shard_count


def fnv1a(text: str) -> int:
    """The 32-bit FNV-1a hash. Do not use the built-in `hash`, which changes with every build."""
    result = 0x811C9DC5
    for byte in text.encode():
        result = ((result ^ byte) * 0x01000193) & 0xFFFFFFFF
    return result
