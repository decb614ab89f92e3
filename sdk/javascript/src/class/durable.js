// The base class of objects. `types.d.ts` documents its members.

import { setBuildOutput } from "#engine";

import { context } from "../context.js";
import { HANDLER } from "../entry/exported.js";
import { senderOf } from "../sender.js";
import { define } from "./definition.js";
import { handlerFor, takeSession } from "./dispatch.js";
import { withFailureCodes } from "./failure-codes.js";
import { erase, hint, messageStub, publish, queryStub, recheck, socketsOf, timersOf, timerStub } from "./features.js";
import { SESSION } from "./session.js";
import { State } from "./state.js";

/** Returns whether an earlier call started the running code, which must not act as the current caller. */
const isContinuation = () => context.current.call?.hasEnded === true;

export class Durable {
  #session = takeSession(this);
  /** @type {State | undefined} */
  #state;

  static [HANDLER]() {
    const definition = define(this);
    const { name, settings, helpers, methods } = definition;
    setBuildOutput(JSON.stringify({ name, settings, helpers, methods: [...methods.keys()] }));
    return withFailureCodes(handlerFor(definition));
  }

  get [SESSION]() {
    return this.#session;
  }

  get key() {
    return this.#session.key;
  }

  get caller() {
    const { caller } = this.#session.own();
    return isContinuation() ? undefined : caller;
  }

  get sender() {
    const { headers } = this.#session.own().request;
    return isContinuation() ? undefined : senderOf(headers);
  }

  get state() {
    return (this.#state ??= new State(this.#session));
  }

  set state(_) {
    throw new TypeError("this.state cannot be replaced: write this.state.set(key, value)");
  }

  get timers() {
    return timersOf(this.#session);
  }

  get sockets() {
    return socketsOf(this.#session);
  }

  /**
   * @param {string} name
   * @param {import("./types.js").When} when
   */
  timer(name, when) {
    return timerStub(this.#session, name, when);
  }

  /** @param {string[]} address */
  send(...address) {
    return messageStub(this.#session, address);
  }

  /** @param {string[]} address */
  query(...address) {
    return queryStub(this.#session, address);
  }

  /**
   * @param {string} name
   * @param {unknown} [data]
   */
  publish(name, data) {
    this.#session.beforeWrite("event");
    publish(name, data);
  }

  /**
   * @param {string} name
   * @param {unknown} [data]
   */
  hint(name, data) {
    this.#session.beforeWrite("hint");
    hint(name, data);
  }

  recheck(name = "*") {
    this.#session.beforeWrite("event");
    recheck(name);
  }

  erase() {
    this.#session.beforeWrite("erase");
    erase();
  }
}
