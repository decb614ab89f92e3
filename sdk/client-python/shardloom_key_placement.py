"""Infers the shard of a key from earlier replies, since a caller's token cannot read the shard count.

The built-in shard function is `hash * count >> 64`, so each reply narrows the range of possible counts. If
the range becomes empty, the workload has a custom shard function, and shards are cached per key.
"""

from typing import TypeVar

from shardloom_key_hash import hash_key

#: The most shards that a cluster can have.
SHARD_COUNT_MAX = 65_536
#: Maximum workloads with a cached range (about 200 KB).
WORKLOADS_MAX = 1000
#: Maximum cached keys of all workloads (about 2 MB with typical keys).
KEYS_MAX = 10_000
#: Longer keys are not cached, so that a full cache stays near 10 MB. Every object key fits.
KEY_LENGTH_MAX = 512

ANY_COUNT = range(1, SHARD_COUNT_MAX + 1)

K = TypeVar("K")
V = TypeVar("V")


class Placement:
    """The mapping of keys to shards. It is not thread-safe."""

    def __init__(self) -> None:
        self._counts: dict[str, range] = {}
        self._custom_shards: dict[tuple[str, str], int] = {}

    def shard(self, workload: str, key: str) -> int | None:
        """Returns the key's shard, if earlier replies determine it."""
        counts = self._counts.get(workload, ANY_COUNT)
        if not counts:
            return self._custom_shards.get((workload, key))
        key_hash = hash_key(key)
        shard = (key_hash * counts[0]) >> 64
        return shard if shard == (key_hash * counts[-1]) >> 64 else None

    def observe(self, workload: str, key: str, shard: int) -> None:
        """Records the shard that a reply reported."""
        counts = _narrow(self._counts.get(workload, ANY_COUNT), hash_key(key), shard)
        _set_bounded(self._counts, workload, counts, WORKLOADS_MAX)
        if not counts and len(key) <= KEY_LENGTH_MAX:
            _set_bounded(self._custom_shards, (workload, key), shard, KEYS_MAX)


def _narrow(counts: range, key_hash: int, shard: int) -> range:
    """Returns the counts that map the hash to the shard."""
    # The hashes 0 and 1 are in the same shard for every count.
    divisor = key_hash or 1
    lowest = ((shard << 64) + divisor - 1) // divisor
    highest = (((shard + 1) << 64) - 1) // divisor
    return range(max(counts.start, lowest), min(counts.stop, highest + 1))


def _set_bounded(cache: dict[K, V], key: K, value: V, size_max: int) -> None:
    if len(cache) >= size_max and key not in cache:
        cache.clear()
    cache[key] = value
