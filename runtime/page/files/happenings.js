// Events in words.

import { cluster } from "./cluster.js";
import { count, shortId } from "./words.js";

/** @import { Happening } from '../shapes.js' */

/** @typedef {'good' | 'bad' | 'plain'} Tone */

/**
 * What has happened, for people, and whether it is good or bad news.
 *
 * @param {Happening} event
 * @returns {{ text: string, tone: Tone }}
 */
export function told(event) {
  const tone = BAD.has(event.type) ? "bad" : GOOD.has(event.type) ? "good" : "plain";
  const words = WORDS[event.type];
  // A newer node may tell of what this page does not know.
  return { text: words ? words(event) : event.type.replaceAll("-", " "), tone };
}

/** Changes of shards that follow each other within this time are one story. */
const TOGETHER_MS_MAX = 30_000;

/**
 * Events as people want to read them: changes of shards that follow each other are told as one.
 *
 * @param {Happening[]} events the newest first
 * @returns {Happening[]}
 */
export function story(events) {
  /** @type {Happening[]} */
  const told = [];
  for (const event of events.filter(isNews)) {
    const last = told.at(-1);
    const isClose = (last?.at_unix_ms ?? 0) - (event.at_unix_ms ?? 0) < TOGETHER_MS_MAX;
    if (event.type === "shards-moved" && last?.type === "shards-moved" && isClose) {
      told[told.length - 1] = {
        ...event,
        moves: [...(last.moves ?? []), ...(event.moves ?? [])],
        at_unix_ms: last.at_unix_ms,
      };
    } else {
      told.push(event);
    }
  }
  return told;
}

/**
 * Whether people want to know of it at a glance. Proposals are the first half of a move, which is told by
 * itself.
 */
function isNews(/** @type {Happening} */ event) {
  return event.type !== "shards-proposed" && event.type !== "member-changed";
}

const BAD = new Set(["node-silent", "node-quarantined", "weigher-failed", "shards-repaired", "gap"]);
const GOOD = new Set(["node-returned", "node-released", "promoted", "member-joined"]);

const node = (/** @type {Happening} */ event) => cluster.nameOf(event.node);

/** @type {Record<string, (event: Happening) => string>} */
const WORDS = {
  founded: (event) => `Cluster bootstrapped with ${count(event.shard_count ?? 0, "shard")}`,
  "member-joined": (event) =>
    `${node(event)} joined${event.standing === "pending" ? " and is pending activation" : ""}`,
  "member-changed": (event) => `${node(event)} started`,
  "member-standing": (event) =>
    event.standing === "draining" ? `${node(event)} is draining` : `${node(event)} is active`,
  "member-removed": (event) => `${node(event)} removed`,
  "node-silent": (event) => `${node(event)} is unreachable`,
  "node-returned": (event) => `${node(event)} is reachable again`,
  "node-quarantined": (event) => `${node(event)} quarantined: ${event.reason}`,
  "node-released": (event) => `${node(event)} released from quarantine`,
  "leader-changed": (event) => `${cluster.nameOf(event.leader)} elected leader`,
  "voters-changed": (event) => `Voters: ${(event.voters ?? []).map((id) => cluster.nameOf(id)).join(", ")}`,
  "shards-proposed": (event) => `Changes proposed for ${count(event.count ?? 0, "shard")}`,
  "shards-moved": moved,
  "shards-repaired": (event) => `${count(event.count ?? 0, "shard")} repaired, with possible data loss`,
  deployed: (event) => `${event.name} version ${event.version} deployed`,
  "canary-deployed": (event) =>
    `${event.name} version ${event.version} deployed as a canary on ${event.share} of shards`,
  promoted: (event) => `${event.name} version ${event.version} promoted to all shards`,
  "rolled-back": (event) => `${event.name} rolled back to version ${event.version}`,
  undeployed: (event) => `${event.name} undeployed`,
  paused: (event) => `Timers and messages paused for ${event.name}`,
  resumed: (event) => `Timers and messages resumed for ${event.name}`,
  "settings-changed": (event) => `Settings changed: ${Object.keys(event.values ?? {}).join(", ")}`,
  "token-created": (event) => `Token ${event.name} created`,
  "token-revoked": (event) => `Token ${event.name} revoked`,
  "weigher-set": (event) => `Weigher set to ${shortId(event.component ?? "")}`,
  "weigher-unset": () => "Weigher removed",
  "weigher-failed": (event) => `Weigher failed: ${event.reason}`,
  "weights-set": () => "Shard weights updated",
  "formats-raised": (event) => `Data format level raised to ${event.level}`,
  "certificates-rotating": () => "Node certificate rotation started",
  "certificates-rotated": () => "Node certificates rotated",
  "backup-restored": (event) => `Backup restored (${count(event.workloads ?? 0, "workload")})`,
  gap: () => "Older events are no longer available",
};

/**
 * Returns a line for each group of shards that an event has moved.
 *
 * @param {Happening} event
 */
export function movedShards(event) {
  return (event.moves ?? []).map(({ from, to, shards }) => {
    const route = from === to ? `Replicas, owner ${cluster.nameOf(to)}` : `${cluster.nameOf(from)} → ${cluster.nameOf(to)}`;
    return `${route}: ${shards.replaceAll(",", ", ")}`;
  });
}

/** @param {Happening} event */
function moved(event) {
  const moves = event.moves ?? [];
  const left = moves.filter((move) => move.from !== move.to);
  const total = (/** @type {typeof moves} */ of) => of.reduce((sum, move) => sum + (move.count ?? 0), 0);
  if (left.length === 0) return `Replicas of ${count(total(moves), "shard")} moved`;
  const places = [
    ...new Set(left.map((move) => `${cluster.nameOf(move.from)} → ${cluster.nameOf(move.to)}`)),
  ];
  const where =
    places.length <= 2 ? `: ${places.join(", ")}` : ` between ${count(places.length, "pair")} of nodes`;
  return `${count(total(left), "shard")} moved${where}`;
}
