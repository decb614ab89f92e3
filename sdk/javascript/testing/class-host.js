// Runs a class as a node does: applies its declared settings, and keeps and drops its resident instances.

/// <reference types="node" />

import { WAKE, define } from "../src/class/definition.js";
import { handlerFor } from "../src/class/dispatch.js";
import { Durable } from "../src/class/durable.js";
import { millisecondsOf } from "../src/class/duration.js";
import { Conflict, Failed, Invalid, NotFound } from "../src/failure.js";
import { ask } from "./pipe.js";
import { projectTimeout, testDirectory } from "./project.js";
import { drive } from "./steps.js";

/** A node drops a resident instance that has been idle for this many milliseconds. */
const IDLE_MS = 60_000;
/** A node lets any call wait for about this many milliseconds, whatever the workload's timeout. */
const WAIT_MS_MIN = 60_000;
/** @type {[string, string]} A node adds it to every query. */
export const QUERY_HEADER = ["shardloom-query", "true"];
/** @type {Record<string, new (message: string) => Error>} */
const FAILURES = { invalid: Invalid, "not-found": NotFound, conflict: Conflict, failed: Failed };

/** @typedef {import("shardloom:shard/handler@0.1.0").Request} Request */
/** @typedef {import("./world.js").Reply} Reply */
/** @typedef {ReturnType<typeof handlerFor>} Instance */

/**
 * @typedef {object} RunningCall
 * @property {import("./clock.js").Clock} clock
 * @property {() => () => void} suspend Removes the call's globals, and returns a function that restores them.
 * @property {Promise<unknown>} [innerCalls] Resolves after a gateway's last call to an object.
 * @property {import("./questions.js").Attempts} [attempts]
 * @property {boolean} [isAsked]
 * @property {boolean} [dropsInstance]
 * @property {() => void} [onCommit]
 */

/**
 * The parts of `world` that classes need.
 *
 * @typedef {object} WorldInternals
 * @property {ClassHost} classes
 * @property {import("./application.js").Member} member Only a workload of an application has it.
 * @property {RunningCall} underWay
 * @property {Record<string, string>} config
 * @property {{ workload: string }} place
 * @property {() => import("./world.js").Message[]} messages
 * @property {(handler: unknown, request: object) => Promise<import("./gateway-client.js").GatewayResponse>} respond
 * @property {() => number} now
 * @property {(key: string) => { name: string }[]} timers
 * @property {(key: string, statement: string, ...parameters: unknown[]) => object[]} sql
 * @property {(word: string, ...values: unknown[]) => (Uint8Array | undefined)[]} begin
 * @property {(handler: object, call: object, request: Request) => Generator<unknown, Reply, unknown>} handle
 * @property {<T>(work: () => Promise<T>) => Promise<T>} inTurn
 * @property {() => import("./world.js").Told[]} hear
 */

/** The class that is deployed in a test, until the next `world.reset()`. */
export class ClassHost {
  #world;
  /** @type {{ definition: import("../src/class/definition.js").Definition, pooled: Instance, waitMs: number } | undefined} */
  #version;
  /** @type {Map<string, { instance: Instance, usedAt: number }>} */
  #residents = new Map();
  /** @type {Set<import("./socket.js").TestSocket>} The sockets whose close hook has not run. */
  sockets = new Set();
  /** @type {Set<import("./feed.js").TestFeed>} */
  feeds = new Set();
  /** @type {Instance | undefined} A shard handler that runs instead of a class. */
  #handler;
  /** @type {Set<string>} The keys whose sockets must be authorized again. */
  rechecks = new Set();
  /** Resident workflows replay in tests, because a node may do so at any time. The SDK's own tests turn that off. */
  replaysWorkflows = true;

  /** @param {WorldInternals} world */
  constructor(world) {
    this.#world = world;
  }

  get deployedClass() {
    return this.#version?.definition.Class;
  }

  /** @param {string} method */
  isInternal(method) {
    return this.#version?.definition.settings.host_only.includes(method) ?? false;
  }

  /** @param {import("./feed.js").TestFeed} feed */
  subscribe(feed) {
    // Its state includes the earlier events.
    this.#world.hear();
    this.feeds.add(feed);
  }

  /** @param {Instance} handler */
  serve(handler) {
    this.#handler = handler;
  }

  /**
   * Makes a class the running version. Another class takes over the state, timers and sockets, as in a deploy.
   *
   * @param {Function} Class
   */
  deploy(Class) {
    if (this.#version?.definition.Class === Class) return this.#version.definition;
    const definition = definitionOf(Class);
    ask("declare", JSON.stringify(definition.settings));
    const { member } = this.#world;
    const timeout = millisecondsOf((member ? member.timeoutMs : projectTimeout(testDirectory())) ?? definition.settings.timeout_ms ?? 0, "timeout in shardloom.toml");
    this.#version = { definition, pooled: handlerFor(definition), waitMs: Math.max(timeout, WAIT_MS_MIN) };
    this.#residents.clear();
    return definition;
  }

  /**
   * Flushes the running version's instances, unless it is this class.
   *
   * @param {Function} Class
   */
  async flushBeforeDeploy(Class) {
    if (this.#version?.definition.Class === Class) return;
    for (const key of [...this.#residents.keys()]) if (this.#hasTimeouts(key)) await this.#flush(key);
  }

  /** @param {string} key */
  evict(key) {
    return this.#hasTimeouts(key) ? this.#world.inTurn(() => this.#flush(key)) : void this.#residents.delete(key);
  }

  /** @param {string} key */
  #hasTimeouts(key) {
    return this.#residents.has(key) && this.#world.timers(key).some(({ name }) => name === WAKE);
  }

  /** @param {string} key */
  async #flush(key) {
    /** @type {[string, string][]} */
    const headers = [["shardloom-from", `timer ${WAKE}`], ["shardloom-flush", "true"]];
    await this.start("begin", { key, method: WAKE, headers, body: new Uint8Array() });
    this.#residents.delete(key);
  }

  /**
   * The shard handler that `world` calls, also for timers, messages and nested queries.
   *
   * @param {Request} request
   */
  handle(request) {
    if (this.#handler !== undefined) return this.#handler.handle(request);
    if (this.#version === undefined) throw new Error("no class is deployed");
    const { definition, pooled, waitMs } = this.#version;
    const { underWay } = this.#world;
    const { key, method, headers } = request;
    underWay.clock.limit = waitMs;
    const isResident = definition.settings.resident && !(this.replaysWorkflows && definition.isWorkflow);
    if (!isResident || underWay.isAsked || definition.settings.read_only.includes(method)) return pooled.handle(request);

    const [resident, now] = [this.#residents.get(key), this.#world.now()];
    const instance = resident !== undefined && now - resident.usedAt < IDLE_MS ? resident.instance : handlerFor(definition);
    this.#residents.delete(key);
    underWay.onCommit = () => void (underWay.dropsInstance || this.#residents.set(key, { instance, usedAt: now }));
    try {
      return instance.handle({ ...request, headers: [...headers, ["shardloom-resident", "true"]] });
    } catch (error) {
      // A node keeps a resident instance if no method has run.
      if (Object(Object(error).payload ?? error).reason !== undefined) this.#residents.set(key, { instance, usedAt: now });
      throw error;
    }
  }

  /**
   * Runs a call that has begun. A rejection is thrown as the `Failure` that the class threw.
   *
   * @param {Request} request
   * @param {() => unknown} begin Begins the call again.
   */
  async run(request, begin, isAsked = false) {
    try {
      return await drive(this.#world.handle(this, { begin, isAsked }, request));
    } catch (error) {
      const Failure = error instanceof Error ? undefined : FAILURES[Object(error).tag];
      throw Failure ? new Failure(Object(error).val) : error;
    }
  }

  /**
   * Begins a call or a query, and runs it.
   *
   * @param {"begin" | "question"} word
   * @param {Request} request
   */
  start(word, request) {
    const begin = () => this.#world.begin(word, request.key, request.method);
    begin();
    return word === "begin" ? this.run(request, begin) : this.run({ ...request, headers: [...request.headers, QUERY_HEADER] }, begin, true);
  }

  /** Delivers committed frames and events, repeats authorizations, and runs the close hooks of closed sockets. */
  async settle() {
    for (let hasChanged = this.sockets.size > 0; hasChanged; ) {
      this.#world.hear();
      const rechecks = new Set(this.rechecks);
      this.rechecks.clear();
      hasChanged = false;
      for (const socket of this.sockets) if (await socket.settle(rechecks)) hasChanged = true;
    }
    if (this.feeds.size > 0) this.#world.hear();
    for (const feed of this.feeds) await feed.settle();
  }
}

/**
 * Checks a class as the build does.
 *
 * @param {Function} Class
 */
export function definitionOf(Class) {
  if (!(Class?.prototype instanceof Durable)) throw new TypeError("world.object expects a class that extends Durable: import the default export of the handler's module");
  return define(Class);
}
