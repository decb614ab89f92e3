// What the page knows of the cluster. Views listen to its topics; events say when to ask again.

import { Failure, read } from "./api.js";
import { doubt, follow } from "./follow.js";
import { ShardMap } from "./shard-map.js";
import { shortId } from "./words.js";

/** @import { Application, Happening, Member, Status, Traffic, Workload } from '../shapes.js' */
/** @import { Link } from './follow.js' */
/** @import { Moved } from './shard-map.js' */

/** How often the status is read while nothing happens: it asks all nodes. */
const STATUS_EVERY_MS = 3_000;
/** The same while data moves, whose progress is shown. */
const MOVING_EVERY_MS = 1_000;
/** How often traffic is read. */
const TRAFFIC_EVERY_MS = 5_000;
/** How often the applications are read while nothing happens. */
const APPLICATIONS_EVERY_MS = 10_000;
/** Events come in groups: so long after the first of them is the cluster asked. */
const GATHER_MS = 150;
/** How often what waits looks whether somebody looks at the page again. */
const LOOK_EVERY_MS = 1_000;
/** The list of shards is long: it is read again at most this often, and so much less often for each shard. */
const SHARDS_EVERY_MS = 1_500;
const EACH_SHARD_MS = 0.5;
/** Events that are kept for people. */
const HAPPENINGS_MAX = 200;

/** @typedef {'status' | 'shards' | 'moved' | 'applications' | 'workloads' | 'traffic' | 'happened' | 'link'} Topic */

class Cluster extends EventTarget {
  /** @type {Status | null} */
  status = null;
  /** @type {Workload[] | null} */
  workloads = null;
  /** @type {Application[] | null} */
  applications = null;
  /** @type {Traffic | null} */
  traffic = null;
  /** @type {Happening[]} the newest first */
  happenings = [];
  /** @type {Link} */
  link = { state: "waiting" };
  /** @type {Moved[]} what has moved last */
  moved = [];
  shards = new ShardMap();
  /** @type {Map<Topic, string>} The error of each topic whose last request failed. Its data is stale. */
  failures = new Map();
  /** @type {AbortController | null} */
  #running = null;

  /**
   * Listens to topics until the signal, and begins with what is known.
   *
   * @param {Topic[]} topics
   * @param {() => void} listener
   * @param {AbortSignal} signal
   */
  watch(topics, listener, signal) {
    for (const topic of topics) this.addEventListener(topic, listener, { signal });
    listener();
  }

  /** Follows the cluster until `stop`. */
  start() {
    this.stop();
    this.#running = new AbortController();
    const { signal } = this.#running;
    const status = again(
      () => this.#readStatus(signal),
      () => this.#pause(),
      signal,
    );
    const shards = again(
      () => this.#readShards(signal),
      () => Infinity,
      signal,
    );
    const workloads = again(
      () => this.#readWorkloads(signal),
      () => Infinity,
      signal,
    );
    // A release that changes no version has no event.
    const applications = again(
      () => this.#readApplications(signal),
      () => APPLICATIONS_EVERY_MS,
      signal,
    );
    again(
      () => this.#readTraffic(signal),
      () => TRAFFIC_EVERY_MS,
      signal,
    );
    const linked = (/** @type {Link} */ link) => {
      const isBack = link.state === "live" && this.link.state === "lost";
      this.link = link;
      this.#tell("link");
      if (isBack) [status, shards, workloads, applications].forEach((ask) => ask(0));
    };
    const happened = (/** @type {Happening} */ event) => {
      this.happenings.unshift(event);
      this.happenings.length = Math.min(this.happenings.length, HAPPENINGS_MAX);
      this.#tell("happened");
      this.#move(this.shards.take(event));
      status(GATHER_MS);
      if (isOfShards(event)) shards(this.#shardsPause());
      if (event.name !== undefined) [workloads, applications].forEach((refresh) => refresh(GATHER_MS));
    };
    // What ends it for good is a token that is valid no more, and that is told where requests are sent.
    follow({ happened, linked }, signal).catch(() => {});
    this.addEventListener("status", () => this.#differs() && shards(this.#shardsPause()), { signal });
  }

  /** Forgets everything. */
  stop() {
    this.#running?.abort();
    Object.assign(this, {
      status: null,
      workloads: null,
      applications: null,
      traffic: null,
      happenings: [],
      shards: new ShardMap(),
      failures: new Map(),
    });
    this.link = { state: "waiting" };
    this.#tell("link");
  }

  /**
   * A member by its id.
   *
   * @param {string | null | undefined} id
   * @returns {Member | undefined}
   */
  member(id) {
    return this.status?.nodes.find((node) => node.id === id);
  }

  /** The pools, ordered by name. A node of release 0.2.0 lists none. */
  get pools() {
    return this.status?.pools ?? [];
  }

  /** Whether there are pools other than `default`. Until then, the dashboard does not mention pools. */
  get hasPools() {
    return this.pools.length > 1;
  }

  /** The node that this page is from. */
  get own() {
    return this.status?.nodes.find((node) => node.id === this.status?.answered_by);
  }

  /**
   * What people call a node.
   *
   * @param {string | null | undefined} id
   */
  nameOf(id) {
    if (!id) return "none";
    return this.member(id)?.name || shortId(id);
  }

  /**
   * What commands call a node: its name if no other has it, else its id.
   *
   * @param {string} id
   */
  wordFor(id) {
    const name = this.member(id)?.name;
    const isOnly = this.status?.nodes.filter((node) => node.name === name).length === 1;
    return name && isOnly ? name : id;
  }

  /**
   * A text with the names of nodes in place of their ids, where they have some.
   *
   * @param {string} text
   */
  named(text) {
    const shown = (
      /** @type {string} */ whole,
      /** @type {string} */ id,
      /** @type {string | undefined} */ place,
    ) => {
      const name = this.member(id)?.name;
      return name ? `${name}${place ? ` (${place})` : ""}` : whole;
    };
    // In brackets may stand its name, and where it answers.
    return text.replace(/\bnode ([0-9a-f]{16})\b(?: \((?:[^,()]*, )?([^()]*)\))?/g, shown);
  }

  /** @param {Topic} topic */
  #tell(topic) {
    this.dispatchEvent(new Event(topic));
  }

  /** @param {Moved[]} moved */
  #move(moved) {
    if (moved.length === 0) return;
    this.moved = moved;
    this.#tell("moved");
  }

  #shardsPause() {
    return SHARDS_EVERY_MS + EACH_SHARD_MS * this.shards.rows.length;
  }

  #pause() {
    return (this.status?.moves.in_flight ?? 0) > 0 ? MOVING_EVERY_MS : STATUS_EVERY_MS;
  }

  /** Whether the list of shards says something else than the status does. */
  #differs() {
    const of = (/** @type {string} */ state) => this.shards.rows.filter((row) => row.state === state).length;
    const totals = this.status?.shards;
    if (totals === undefined) return false;
    return (
      this.shards.rows.length !== totals.total ||
      of("served") !== totals.served ||
      of("unavailable") !== totals.unavailable
    );
  }

  /**
   * Requests a topic's data, and reports a failure to its listeners.
   *
   * @template T
   * @param {'status' | 'shards' | 'applications' | 'workloads' | 'traffic'} topic
   * @param {AbortSignal} signal
   * @returns {Promise<T>}
   */
  async #read(topic, signal) {
    try {
      const data = await read(`/v1/${topic}`, { signal });
      this.failures.delete(topic);
      return data;
    } catch (error) {
      if (signal.aborted) throw error;
      this.failures.set(topic, error instanceof Error ? error.message : String(error));
      this.#tell(topic);
      throw error;
    }
  }

  /** @param {AbortSignal} signal */
  async #readStatus(signal) {
    try {
      this.status = await this.#read("status", signal);
    } catch (error) {
      if (error instanceof Failure && error.isUnreachable) doubt();
      throw error;
    }
    this.#tell("status");
  }

  /** @param {AbortSignal} signal */
  async #readShards(signal) {
    this.#move(this.shards.replace(await this.#read("shards", signal)));
    this.#tell("shards");
  }

  /** @param {AbortSignal} signal */
  async #readWorkloads(signal) {
    this.workloads = await this.#read("workloads", signal);
    this.#tell("workloads");
  }

  /** @param {AbortSignal} signal */
  async #readApplications(signal) {
    this.applications = await this.#read("applications", signal);
    this.#tell("applications");
  }

  /** @param {AbortSignal} signal */
  async #readTraffic(signal) {
    this.traffic = await this.#read("traffic", signal);
    this.#tell("traffic");
  }
}

/** @param {Happening} event */
function isOfShards(event) {
  return event.type?.startsWith("shards-") || event.type?.startsWith("node-") || event.type === "gap";
}

/**
 * Does something again and again, with pauses between; not while nobody looks at the page. Returns what has
 * it done sooner: in so many milliseconds at the latest.
 *
 * @param {() => Promise<void>} act
 * @param {() => number} pause in milliseconds
 * @param {AbortSignal} signal
 * @returns {(withinMs: number) => void}
 */
function again(act, pause, signal) {
  let due = 0;
  let wake = () => {};
  const run = async () => {
    while (!signal.aborted) {
      due = Infinity;
      // Whether the node answers is shown by the stream of events; here it is only tried again.
      const isDone = await act().then(
        () => true,
        () => false,
      );
      due = Math.min(due, Date.now() + (isDone ? pause() : STATUS_EVERY_MS));
      while (!signal.aborted && (Date.now() < due || document.hidden)) {
        const left = Math.min(Math.max(due - Date.now(), GATHER_MS), LOOK_EVERY_MS);
        await new Promise((resolve) => {
          wake = () => resolve(undefined);
          setTimeout(wake, left);
        });
      }
    }
  };
  run();
  return (withinMs) => {
    due = Math.min(due, Date.now() + withinMs);
    wake();
  };
}

/** The cluster that this page's node belongs to. */
export const cluster = new Cluster();
