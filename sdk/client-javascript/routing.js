// Finds the owner of a key among the configured nodes. Nodes are identified by their index in the client's list, so
// a reply cannot introduce an address.

import { isUrlFault } from "./errors.js";
import { Placement, SHARD_COUNT_MAX } from "./placement.js";

/** Time without direct calls after a node fails. It is long because a forward costs far less than a failed attempt. */
const COOLDOWN_MS = 30_000;
/** The shortest timeout that allows a retry after a hung node: twice the time that `OwnerWatch` needs. */
export const FALLBACK_MS_MIN = 3000;
/** Statuses that can mean that the node is cut off from its cluster. */
const UNAVAILABLE = [502, 503, 504];

export class Router {
  #mode;
  #placement = new Placement();
  /** @type {Map<string, number>} Nodes by `HOST:PORT`. */
  #nodes;
  /** @type {Map<number | undefined, number>} Nodes by shard, at most `SHARD_COUNT_MAX`. */
  #owners = new Map();
  /** The end of each node's cooldown. */
  #cooldowns;

  /**
   * @param {string[]} origins
   * @param {import("./client.js").Routing} mode
   */
  constructor(origins, mode) {
    if (!["safe", "all", "off"].includes(mode)) throw new TypeError('routing must be "safe", "all" or "off"');
    this.#mode = origins.length > 1 ? mode : "off";
    this.#nodes = new Map(origins.map((origin, node) => [hostAndPort(origin), node]));
    this.#cooldowns = origins.map(() => 0);
  }

  /**
   * Returns the key's owner, if it is known and the call may go there.
   * @param {string} workload
   * @param {string} key
   * @param {boolean} canFallBack Whether the call can be repeated on another node.
   */
  owner(workload, key, canFallBack) {
    // A forwarding node recovers the outcome of a call whose owner fails. The client can do so only by retrying.
    if (this.#owners.size === 0 || (this.#mode === "safe" && !canFallBack)) return undefined;
    return this.#owners.get(this.#placement.shard(workload, key));
  }

  /**
   * Records the owner that a reply reported. A late reply can record a former owner, which costs one forward.
   * @param {string} workload
   * @param {string} key
   * @param {{ shard: number | undefined, headers: Headers }} reply
   */
  recordReply(workload, key, { shard, headers }) {
    if (this.#mode === "off" || shard === undefined || shard >= SHARD_COUNT_MAX) return;
    this.#placement.observe(workload, key, shard, headers.get("shardloom-layout"));
    const node = this.#nodes.get(headers.get("shardloom-node-http")?.toLowerCase() ?? "");
    if (node === undefined || performance.now() < this.#cooldowns[node]) this.#owners.delete(shard);
    else this.#owners.set(shard, node);
  }

  /**
   * If the node may be at fault, stops routing to it until a reply names it after its cooldown.
   * @param {number} node
   * @param {import("./errors.js").Failure} failure
   */
  recordFailure(node, failure) {
    if (!isUrlFault(failure) && !UNAVAILABLE.includes(failure.status ?? 0)) return;
    if (performance.now() < this.#cooldowns[node]) return;
    this.#cooldowns[node] = performance.now() + COOLDOWN_MS;
    for (const [shard, owner] of this.#owners) {
      if (owner === node) this.#owners.delete(shard);
    }
  }

  /**
   * @param {string} workload
   * @param {string} key
   */
  forgetOwner(workload, key) {
    this.#owners.delete(this.#placement.shard(workload, key));
  }
}

/** @param {string} origin */
function hostAndPort(origin) {
  const { protocol, hostname, port } = new URL(origin);
  return `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
}
