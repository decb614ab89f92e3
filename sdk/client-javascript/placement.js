// Predicts the shard of a key from earlier replies.
//
// A reply describes its workload's layout in `shardloom-layout`, unless that is the default layout. Its shard
// count is then inferred: the built-in shard function is `hash * count >> 64`, so each reply narrows the
// range of possible counts. Keys whose shard was not predicted are cached.

import { hashKey } from "./key-hash.js";

/** The most shards that a cluster can have. */
export const SHARD_COUNT_MAX = 65_536;
/** Maximum workloads with a cached rule (about 100 KB). */
export const WORKLOADS_MAX = 1000;
/** Maximum cached keys of all workloads (about 1 MB with typical keys). */
export const KEYS_MAX = 10_000;
/** Longer keys are not cached, so that a full cache stays near 10 MB. Every object key fits. */
export const KEY_LENGTH_MAX = 512;

/** @typedef {{ min: bigint, max: bigint }} CountRange */
/** @typedef {{ first: number, count: number }} ShardRange */
const ANY_COUNT = { min: 1n, max: BigInt(SHARD_COUNT_MAX) };

/** The mapping of keys to shards. */
export class Placement {
  /** @type {Map<string, CountRange | ShardRange[]>} Each workload's inferred counts or reported shards. */
  #rules = new Map();
  /** @type {Map<string, number>} The shards of keys that were not predicted. They take precedence. */
  #keys = new Map();

  /**
   * Returns the key's shard, if earlier replies determine it.
   * @param {string} workload
   * @param {string} key
   */
  shard(workload, key) {
    return this.#keys.get(`${workload}/${key}`) ?? predict(this.#rules.get(workload) ?? ANY_COUNT, hashKey(key));
  }

  /**
   * Records the shard and the layout header of a reply.
   * @param {string} workload
   * @param {string} key
   * @param {number} shard
   * @param {string | null} layout
   */
  observe(workload, key, shard, layout) {
    const rule = this.#rules.get(workload) ?? ANY_COUNT;
    const hash = hashKey(key);
    const name = `${workload}/${key}`;
    if ((this.#keys.get(name) ?? predict(rule, hash)) !== shard && key.length <= KEY_LENGTH_MAX) {
      setBounded(this.#keys, name, shard, KEYS_MAX);
    }
    const counts = Array.isArray(rule) ? ANY_COUNT : rule;
    const next = layout === null ? narrow(counts, hash, BigInt(shard)) : parseRanges(layout);
    setBounded(this.#rules, workload, next, WORKLOADS_MAX);
  }
}

/**
 * Returns the hash's shard, if the rule determines it.
 * @param {CountRange | ShardRange[]} rule
 * @param {bigint} hash
 */
function predict(rule, hash) {
  if (!Array.isArray(rule)) {
    const shard = (hash * rule.min) >> 64n;
    return shard === (hash * rule.max) >> 64n ? Number(shard) : undefined;
  }
  let index = Number((hash * BigInt(rule.reduce((sum, { count }) => sum + count, 0))) >> 64n);
  for (const { first, count } of rule) {
    if (index < count) return first + index;
    index -= count;
  }
  return undefined;
}

/**
 * Parses ascending, inclusive ranges such as `4-5,9-11`. Returns none for `per-key` and any other value.
 * @param {string} layout
 */
function parseRanges(layout) {
  const ranges = [];
  let end = 0;
  for (const range of layout.split(",")) {
    if (!/^\d+-\d+$/.test(range)) return [];
    const [first, last] = range.split("-").map(Number);
    if (first < end || last < first || last >= SHARD_COUNT_MAX) return [];
    end = last + 1;
    ranges.push({ first, count: end - first });
  }
  return ranges;
}

/**
 * Returns the counts that map the hash to the shard. If there are none, the inference starts again.
 * @param {CountRange} counts
 * @param {bigint} hash
 * @param {bigint} shard
 */
function narrow({ min, max }, hash, shard) {
  // The hashes 0 and 1 are in the same shard for every count.
  const divisor = hash || 1n;
  const lowest = ((shard << 64n) + divisor - 1n) / divisor;
  const highest = (((shard + 1n) << 64n) - 1n) / divisor;
  const counts = { min: lowest > min ? lowest : min, max: highest < max ? highest : max };
  return counts.min <= counts.max ? counts : ANY_COUNT;
}

/**
 * Clears the cache first if it is full.
 * @template T
 * @param {Map<string, T>} cache
 * @param {string} key
 * @param {T} value
 * @param {number} sizeMax
 */
function setBounded(cache, key, value, sizeMax) {
  if (cache.size >= sizeMax && !cache.has(key)) cache.clear();
  cache.set(key, value);
}
