// A whole application under test: a gateway and its classes. `application-types.d.ts` documents it.

/// <reference types="node" />

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

import { Durable } from "../src/class/durable.js";
import { millisecondsOf } from "../src/class/duration.js";
import { handlerOf, isFetchExport } from "../src/entry/exported.js";
import { enter, within } from "./current.js";
import { FailureLog } from "./failures.js";
import { GatewayCalls } from "./gateway-calls.js";
import { TestClient } from "./gateway-client.js";
import { Hosts } from "./hosts.js";
import { instanceUrl } from "./module-instances.js";
import { testObject } from "./object.js";
import { ask, rows, text } from "./pipe.js";
import { Workloads } from "./questions.js";

/** @import { ApplicationOptions, ClientOptions, Duration, Message } from "./world.js" */
/** @import { WorldInternals } from "./class-host.js" */

/**
 * One workload of the application.
 *
 * @typedef {object} Member
 * @property {Application} application
 * @property {number} index Its number in the test host.
 * @property {string} name The name that the gateway's code uses for it.
 * @property {string} directory
 * @property {number | undefined} timeoutMs
 * @property {string} host Its first hostname.
 */

/** The calls that timers and messages can make without the clock moving. It stops objects that answer each other forever. */
const CALLS_PER_INSTANT_MAX = 100_000;
/** The values of `shardloom-outcome` with which a workflow reports a bug or a lost run. */
const FAILED_OUTCOMES = ["failed", "stalled"];

/** @type {Application | undefined} The test host holds one application at a time. */
let latest;
/** The number of workloads that have been imported. */
let instances = 0;

export class Application {
  /** The mocks of workloads outside the application. */
  workloads = new Workloads("app");
  hosts = new Hosts(this.workloads);
  failures = new FailureLog();
  calls = new GatewayCalls(this);
  /** @type {Map<number, WorldInternals>} The workloads that run, by index. */
  #worlds = new Map();
  /** @type {WorldInternals | undefined} */
  #gateway;
  /** @type {unknown} */
  #gatewayHandler;
  #anonymous = new TestClient(this, {}, false);
  /** @type {Promise<unknown>} */
  #queue = Promise.resolve();

  /**
   * @param {(member: Member) => WorldInternals} createWorld
   * @param {ApplicationOptions} options
   */
  static async load(createWorld, { directory, env, secrets = {}, ...unknown }) {
    const [option] = Object.keys(unknown);
    if (option !== undefined) throw new TypeError(`world.application has no option "${option}". The options are directory, env and secrets`);
    const application = new Application();
    const previous = latest;
    if (previous !== undefined) await previous.#queue;
    latest = application;
    const path = directory instanceof URL ? fileURLToPath(directory) : directory && resolve(directory);
    for (const [index, name, home, timeout, host] of rows(5, "application", path, env)) {
      const timeoutMs = timeout ? Number(text(timeout)) : undefined;
      const world = createWorld({ application, index: Number(text(index)), name: text(name), directory: text(home), timeoutMs, host: text(host ?? "localhost") });
      Object.assign(world.config, secrets);
      // The gateway is listed first.
      application.#gateway ??= world;
      await application.#import(world);
    }
    return application;
  }

  /** @param {WorldInternals} world */
  async #import(world) {
    const { index, name, directory } = world.member;
    const entry = ["handler.ts", "handler.js"].map((file) => join(directory, file)).find(existsSync);
    const leave = enter(world);
    try {
      const exports = entry === undefined ? {} : await import(instanceUrl(pathToFileURL(entry).href, `${name}.${++instances}`));
      const found = exports.handler ?? exports.default;
      if (world === this.#gateway) {
        if (entry === undefined) throw new Error(`the gateway ${name} has no handler.ts or handler.js in ${directory}`);
        this.#gatewayHandler = isFetchExport(found) ? found : handlerOf(exports);
      } else if (entry === undefined || isFetchExport(found) || found?.handleBuffered) {
        return void ask("mock");
      } else if (found?.prototype instanceof Durable) {
        world.classes.deploy(found);
      } else {
        world.classes.serve(handlerOf(exports));
      }
      this.#worlds.set(index, world);
    } finally {
      leave();
    }
  }

  get gateway() {
    if (this !== latest || this.#gateway === undefined) throw new Error("a later world.application() has replaced this application");
    return this.#gateway;
  }

  /**
   * Resolves a name in the running workload's code. Returns the receiver if it runs in this test, the name that the receiver
   * has for the running workload, and whether a gateway may call it.
   *
   * @param {string} name
   */
  route(name) {
    const [index, sender, isInvokable] = ask("route", name);
    return { world: index ? this.#worlds.get(Number(text(index))) : undefined, sender: text(sender), isInvokable: text(isInvokable) === "true" };
  }

  /**
   * Runs an operation of the test in a workload, after the earlier ones. Rejects if any handler fails meanwhile.
   *
   * @template T
   * @param {WorldInternals} world
   * @param {() => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  inTurn(world, work) {
    const done = this.#queue.then(async () => {
      void this.gateway;
      const leave = enter(world);
      try {
        return await this.failures.check(work);
      } finally {
        leave();
      }
    });
    this.#queue = done.catch(() => {});
    return done;
  }

  /**
   * Runs the gateway for one request. The caller must have its turn.
   *
   * @param {{ method: string, target: string, authority: string, scheme: string, headers: [string, string][], body: Uint8Array }} request
   */
  respond(request) {
    return this.gateway.respond(this.#gatewayHandler, request);
  }

  /** @param {number} milliseconds */
  async #runUntil(milliseconds) {
    const until = BigInt(this.gateway.now() + Math.round(milliseconds));
    const begin = () => ask("next-call", until);
    for (let [instant, count] = ["", 0]; this.failures.isEmpty; ) {
      const [index, now, key, method, body, from] = begin();
      if (index === undefined) return;
      const world = /** @type {WorldInternals} */ (this.#worlds.get(Number(text(index))));
      /** @type {import("shardloom:shard/handler@0.1.0").Request} */
      const request = { key: text(key), method: text(method), headers: [["shardloom-from", text(from)]], body };
      [instant, count] = [text(now), text(now) === instant ? count + 1 : 0];
      const leave = enter(world);
      try {
        if (count === CALLS_PER_INSTANT_MAX) {
          ask("end", "raised");
          throw new Error(`calls are still pending after ${count} at the same time: ${request.method} for ${world.member.name}/${request.key} is next`);
        }
        await this.#runStored(world, request, begin);
      } finally {
        leave();
      }
    }
  }

  /**
   * Runs the call of a timer or message.
   *
   * @param {WorldInternals} world
   * @param {import("shardloom:shard/handler@0.1.0").Request} request
   * @param {() => unknown} begin
   */
  async #runStored(world, request, begin) {
    try {
      const { headers, body } = await world.classes.run(request, begin);
      const outcome = headers.find(([name]) => name === "shardloom-outcome")?.[1] ?? "";
      if (FAILED_OUTCOMES.includes(outcome)) throw new Error(`the workflow has ${outcome}: ${text(body)}`);
    } catch (error) {
      this.failures.add(world, request, error);
    }
    await world.classes.settle();
  }

  /** @param {string} name */
  #workload(name) {
    const { gateway } = this;
    const world = name === gateway.member.name ? gateway : within(gateway, () => this.route(name).world);
    if (world !== undefined) return world;
    const names = Array.from(this.#worlds.values(), ({ member }) => member.name);
    throw new TypeError(`the application runs no workload ${JSON.stringify(name)}. It runs ${names.join(", ")}`);
  }

  /**
   * @param {string} workload
   * @param {string} key
   * @param {ClientOptions} options
   */
  #object(workload, key, options) {
    const world = this.#workload(workload);
    const Class = world.classes.deployedClass;
    if (Class === undefined) throw new TypeError(`${workload} is not a class`);
    if (typeof key !== "string") throw new TypeError('app.object expects a workload and a key, as in app.object("room", "lobby")');
    return testObject(world, Class, key, options);
  }

  /** @returns {Message[]} */
  #messages() {
    void this.gateway;
    return [...this.#worlds.values()].flatMap((world) => {
      const named = (/** @type {Message} */ message) => (message.workload === world.place.workload ? { ...message, workload: world.member.name } : message);
      return within(world, () => world.messages().map(named));
    });
  }

  /** Returns the part that a test sees. Its functions need no `this`. */
  publicInterface() {
    /** @param {Duration} duration */
    const advance = async (duration) => this.inTurn(this.gateway, () => this.#runUntil(millisecondsOf(duration, "the argument of app.advance")));
    return {
      ...this.#anonymous.publicInterface(),
      client: (options = {}) => new TestClient(this, options, true).publicInterface(),
      /** @type {(workload: string, key: string, options?: ClientOptions) => object} */
      object: (workload, key, options = {}) => this.#object(workload, key, options),
      workload: (name = this.gateway.member.name) => this.#workload(name),
      deliver: () => advance(0),
      advance,
      now: () => within(this.gateway, () => this.gateway.now()),
      messages: () => this.#messages(),
      answers: (/** @type {string} */ url, answer = {}) => this.hosts.answers(url, answer),
      fetched: () => this.hosts.fetched.slice(),
      answersOf: this.workloads.answers.bind(this.workloads),
      keysOf: this.workloads.setKeys.bind(this.workloads),
      asked: () => this.workloads.asked.slice(),
      collectFailures: this.failures.collect.bind(this.failures),
    };
  }
}
