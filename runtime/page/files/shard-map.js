// Where each shard is, by the newest that was heard: whole lists, and events between them.

/** @import { Happening, Member, Pool, Shard } from '../shapes.js' */

/**
 * A shard that has another owner.
 *
 * @typedef {{ shard: number, from: string | null, to: string | null }} Moved
 */

export class ShardMap {
  /** @type {Shard[]} by their numbers */
  rows = [];

  /**
   * Takes a whole list, and returns what has moved.
   *
   * @param {Shard[]} rows
   * @returns {Moved[]}
   */
  replace(rows) {
    const moved = [];
    for (const row of rows) {
      const before = this.rows[row.shard];
      if (before && before.owner !== row.owner) {
        moved.push({ shard: row.shard, from: before.owner ?? null, to: row.owner ?? null });
      }
    }
    this.rows = rows;
    return moved;
  }

  /**
   * Takes an event in, if it is newer than what is known, and returns what has moved by it.
   *
   * @param {Happening} event
   * @returns {Moved[]}
   */
  take(event) {
    const epoch = event.epoch ?? 0;
    /** @type {Moved[]} */
    const moved = [];
    if (event.type === "shards-proposed") {
      for (const row of this.#newer(event.shards ?? "", epoch)) row.state = "resharding";
    }
    for (const { shards, to } of event.moves ?? []) {
      for (const row of this.#newer(shards ?? "", epoch)) {
        if (row.owner !== to) moved.push({ shard: row.shard, from: row.owner ?? null, to: to ?? null });
        Object.assign(row, { owner: to, epoch, state: "served" });
      }
    }
    return moved;
  }

  /**
   * @param {string} shards
   * @param {number} epoch
   */
  #newer(shards, epoch) {
    return numbers(shards).flatMap((shard) => {
      const row = this.rows[shard];
      return row && row.epoch < epoch ? [row] : [];
    });
  }
}

/**
 * Returns the nodes that have a pool's labels, or that still store one of its shards.
 *
 * @template {Pick<Member, 'id' | 'labels'>} T
 * @param {Pick<Pool, 'name' | 'labels'>} pool
 * @param {T[]} nodes
 * @param {Shard[]} rows
 */
export function nodesOfPool(pool, nodes, rows) {
  const holders = new Set(rows.filter((row) => row.pool === pool.name).flatMap((row) => [row.owner, ...row.replicas]));
  return nodes.filter((node) => holders.has(node.id) || hasLabels(node, pool));
}

/**
 * Returns the nodes that match no pool and store no shard.
 *
 * @template {Pick<Member, 'id' | 'labels'>} T
 * @param {Pick<Pool, 'labels'>[]} pools
 * @param {T[]} nodes
 * @param {Shard[]} rows
 */
export function nodesWithoutPool(pools, nodes, rows) {
  const holders = new Set(rows.flatMap((row) => [row.owner, ...row.replicas]));
  return nodes.filter((node) => !holders.has(node.id) && !pools.some((pool) => hasLabels(node, pool)));
}

/**
 * @param {Pick<Member, 'labels'>} node
 * @param {Pick<Pool, 'labels'>} pool
 */
function hasLabels(node, pool) {
  return Object.entries(pool.labels).every(([key, value]) => node.labels[key] === value);
}

/**
 * The shards of a list as people write it: `0-2,9` is 0, 1, 2 and 9.
 *
 * @param {string} text
 * @returns {number[]}
 */
export function numbers(text) {
  return text
    .split(",")
    .filter(Boolean)
    .flatMap((range) => {
      const [first = 0, last = first] = range.split("-").map(Number);
      return Array.from({ length: last - first + 1 }, (_, place) => first + place);
    });
}
