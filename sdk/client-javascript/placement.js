// Infers the shard of a key from earlier replies, since a caller's token cannot read the shard count.
//
// The built-in shard function is `hash * count >> 64`, so each reply narrows the range of possible counts. If the
// range becomes empty, the workload has a custom shard function, and shards are cached per key.

import { hashKey } from "./key-hash.js";

/** The most shards that a cluster can have. */
export const SHARD_COUNT_MAX = 65_536;
/** Maximum workloads with a cached range (about 100 KB). */
export const WORKLOADS_MAX = 1000;
/** Maximum cached keys of all workloads (about 1 MB with typical keys). */
export const KEYS_MAX = 10_000;
/** Longer keys are not cached, so that a full cache stays near 10 MB. Every object key fits. */
export const KEY_LENGTH_MAX = 512;

/** @typedef {{ min: bigint, max: bigint }} CountRange */
const ANY_COUNT = { min: 1n, max: BigInt(SHARD_COUNT_MAX) };

/** The mapping of keys to shards. */
export class Placement {
  /** @type {Map<string, CountRange>} */
  #counts = new Map();
  /** @type {Map<string, number>} */
  #customShards = new Map();

  /**
   * Returns the key's shard, if earlier replies determine it.
   * @param {string} workload
   * @param {string} key
   */
  shard(workload, key) {
    const { min, max } = this.#counts.get(workload) ?? ANY_COUNT;
    if (min > max) return this.#customShards.get(`${workload}/${key}`);
    const hash = hashKey(key);
    const shard = (hash * min) >> 64n;
    return shard === (hash * max) >> 64n ? Number(shard) : undefined;
  }

  /**
   * Records the shard that a reply reported.
   * @param {string} workload
   * @param {string} key
   * @param {number} shard
   */
  observe(workload, key, shard) {
    const counts = narrow(this.#counts.get(workload) ?? ANY_COUNT, hashKey(key), BigInt(shard));
    setBounded(this.#counts, workload, counts, WORKLOADS_MAX);
    if (counts.min > counts.max && key.length <= KEY_LENGTH_MAX) {
      setBounded(this.#customShards, `${workload}/${key}`, shard, KEYS_MAX);
    }
  }
}

/**
 * Returns the counts that map the hash to the shard.
 * @param {CountRange} counts
 * @param {bigint} hash
 * @param {bigint} shard
 */
function narrow({ min, max }, hash, shard) {
  // The hashes 0 and 1 are in the same shard for every count.
  const divisor = hash || 1n;
  const lowest = ((shard << 64n) + divisor - 1n) / divisor;
  const highest = (((shard + 1n) << 64n) - 1n) / divisor;
  return { min: lowest > min ? lowest : min, max: highest < max ? highest : max };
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
