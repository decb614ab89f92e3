"""Predicts the shard of a key from earlier replies.

A reply describes its workload's layout in `shardloom-layout`, unless that is the default layout. Its shard
count is then inferred: the built-in shard function is `hash * count >> 64`, so each reply narrows the range
of possible counts. Keys whose shard was not predicted are cached.
"""

import re
from typing import TypeVar

from shardloom_key_hash import hash_key

#: The most shards that a cluster can have.
SHARD_COUNT_MAX = 65_536
#: Maximum workloads with a cached rule (about 200 KB).
WORKLOADS_MAX = 1000
#: Maximum cached keys of all workloads (about 2 MB with typical keys).
KEYS_MAX = 10_000
#: Longer keys are not cached, so that a full cache stays near 10 MB. Every object key fits.
KEY_LENGTH_MAX = 512

ANY_COUNT = range(1, SHARD_COUNT_MAX + 1)
SHARD_RANGE = re.compile("([0-9]{1,5})-([0-9]{1,5})")

K = TypeVar("K")
V = TypeVar("V")


class Placement:
    """The mapping of keys to shards. It is not thread-safe."""

    def __init__(self) -> None:
        #: Each workload's inferred counts or reported shards.
        self._rules: dict[str, range | list[range]] = {}
        #: The shards of keys that were not predicted. They take precedence.
        self._keys: dict[tuple[str, str], int] = {}

    def shard(self, workload: str, key: str) -> int | None:
        """Returns the key's shard, if earlier replies determine it."""
        return self._shard(workload, key, hash_key(key))

    def observe(self, workload: str, key: str, shard: int, layout: str | None) -> None:
        """Records the shard and the layout header of a reply."""
        key_hash = hash_key(key)
        if self._shard(workload, key, key_hash) != shard and len(key) <= KEY_LENGTH_MAX:
            _set_bounded(self._keys, (workload, key), shard, KEYS_MAX)
        rule = self._rules.get(workload)
        counts = rule if isinstance(rule, range) else ANY_COUNT
        rule = _narrow(counts, key_hash, shard) if layout is None else _parse_ranges(layout)
        _set_bounded(self._rules, workload, rule, WORKLOADS_MAX)

    def _shard(self, workload: str, key: str, key_hash: int) -> int | None:
        cached = self._keys.get((workload, key))
        return _predict(self._rules.get(workload, ANY_COUNT), key_hash) if cached is None else cached


def _predict(rule: range | list[range], key_hash: int) -> int | None:
    """Returns the hash's shard, if the rule determines it."""
    if isinstance(rule, range):
        shard = (key_hash * rule[0]) >> 64
        return shard if shard == (key_hash * rule[-1]) >> 64 else None
    index = (key_hash * sum(map(len, rule))) >> 64
    for shards in rule:
        if index < len(shards):
            return shards[index]
        index -= len(shards)
    return None


def _parse_ranges(layout: str) -> list[range]:
    """Parses ascending, inclusive ranges such as `4-5,9-11`. Returns none for any other value."""
    ranges: list[range] = []
    for text in layout.split(","):
        match = SHARD_RANGE.fullmatch(text)
        if match is None:
            return []
        first, last = map(int, match.groups())
        if not (ranges[-1].stop if ranges else 0) <= first <= last < SHARD_COUNT_MAX:
            return []
        ranges.append(range(first, last + 1))
    return ranges


def _narrow(counts: range, key_hash: int, shard: int) -> range:
    """Returns the counts that map the hash to the shard. If there are none, the inference starts again."""
    # The hashes 0 and 1 are in the same shard for every count.
    divisor = key_hash or 1
    lowest = ((shard << 64) + divisor - 1) // divisor
    highest = (((shard + 1) << 64) - 1) // divisor
    return range(max(counts.start, lowest), min(counts.stop, highest + 1)) or ANY_COUNT


def _set_bounded(cache: dict[K, V], key: K, value: V, size_max: int) -> None:
    if len(cache) >= size_max and key not in cache:
        cache.clear()
    cache[key] = value
