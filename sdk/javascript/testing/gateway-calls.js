// A gateway's calls to the objects of its application.

/// <reference types="node" />

import { setImmediate as nextTask } from "node:timers/promises";

import { context } from "../src/context.js";
import { Failure } from "../src/failure.js";
import { enter } from "./current.js";
import { problem } from "./inner-calls.js";
import { text } from "./pipe.js";

/** @import { WorldInternals } from "./class-host.js" */
/** @import { InnerCall, InnerResponse } from "./inner-calls.js" */

/**
 * Returns the headers that an object gets from a gateway.
 *
 * @param {[string, string][]} headers Those that the gateway has sent or forwarded.
 * @param {string} gateway
 * @param {string} subject
 * @returns {[string, string][]}
 */
export function headersFromGateway(headers, gateway, subject) {
  const own = headers.filter(([name]) => !name.startsWith("shardloom-"));
  return subject === "" ? own : [...own, ["shardloom-caller", `gateway:${gateway}/${subject}`]];
}

export class GatewayCalls {
  #application;
  /** @type {Map<string, { request: string, body: Uint8Array }>} The replies to calls with an idempotency key. */
  #replies = new Map();

  /** @param {import("./application.js").Application} application */
  constructor(application) {
    this.#application = application;
  }

  /**
   * Starts a call of the running gateway. Returns undefined if a mock must answer it.
   *
   * @param {InnerCall} call
   * @returns {InnerResponse | Promise<InnerResponse> | undefined}
   */
  start(call) {
    const { gateway } = this.#application;
    const { world, sender, isInvokable } = this.#application.route(call.workload);
    if (!isInvokable) return problem("forbidden", `the gateway lacks the grant invoke:${call.workload}: add the class to \`workloads\` in shardloom.toml`);
    return world && this.whileSuspended(gateway, world, () => this.#run(world, call, headersFromGateway(call.headers ?? [], sender, call.subject)));
  }

  /**
   * Runs work in another workload once the gateway is idle. The gateway's clock is paused meanwhile, so none of its code runs.
   *
   * @template T
   * @param {WorldInternals} gateway
   * @param {WorldInternals} world
   * @param {() => Promise<T>} work
   */
  whileSuspended({ underWay }, world, work) {
    const resumeClock = underWay.clock.pause();
    const run = async () => {
      await nextTask();
      const [resume, leave] = [underWay.suspend(), enter(world)];
      try {
        return await work();
      } finally {
        leave();
        resume();
        resumeClock();
      }
    };
    // The work is not part of the gateway's call.
    const frame = context.current;
    context.current = {};
    const done = (underWay.innerCalls ?? Promise.resolve()).then(run);
    underWay.innerCalls = done.catch(() => {});
    context.current = frame;
    return done;
  }

  /**
   * @param {WorldInternals} world
   * @param {InnerCall} call
   * @param {[string, string][]} headers
   * @returns {Promise<InnerResponse>}
   */
  async #run(world, { key, method, body, subject, isQuery }, headers) {
    if (world.classes.isInternal(method)) return problem("forbidden", `${method} is an internal method, which only timers and messages can call`);
    const idempotencyKey = isQuery ? undefined : headers.find(([name]) => name === "idempotency-key")?.[1];
    const [slot, request] = [JSON.stringify([world.member.index, key, idempotencyKey]), JSON.stringify([subject, method, text(body)])];
    const stored = this.#replies.get(slot);
    if (stored !== undefined) return stored.request === request ? { body: stored.body } : problem("key-reused", "the idempotency key was used for a different request");
    try {
      const reply = await world.classes.start(isQuery ? "question" : "begin", { key, method, headers, body });
      if (idempotencyKey !== undefined) this.#replies.set(slot, { request, body: reply.body });
      return { body: reply.body };
    } catch (error) {
      if (error instanceof Failure) return problem(Object(error).tag, error.message);
      this.#application.failures.add(world, { key, method }, error);
      return problem("guest-trap", `${world.member.name} has crashed`);
    } finally {
      await world.classes.settle();
    }
  }
}
