// The link between an object and the running call. `this`, and every handle taken from it, reaches the host through a
// session, and stops working when the call ends. Only a resident object's session is opened again.

import { expectCall } from "../starting.js";

/** @typedef {import("./invocation.js").Invocation} Invocation */
/** @typedef {"state" | "timer" | "message" | "event" | "hint" | "socket" | "erase" | "SQL"} WriteKind */

/** The key of an object's session. It is defined here so that a module can read it without bundling the class runtime. */
export const SESSION = /* @__PURE__ */ Symbol("session");

/** @type {(object: object) => Session} Returns undefined for anything but an object of a class. */
export const sessionOf = (object) => Object(object)[SESSION];

export class Session {
  /** @type {Invocation | undefined} Undefined between calls. */
  invocation;
  /** @type {Record<string, Function> | undefined} The instance of the class. */
  object;
  /** @type {string | undefined} The name of the running query or hook, if it must not write. */
  reader;
  /** @type {(() => void) | undefined} Runs before each read and write through `this`, and throws to forbid it. */
  guard;
  /** @type {import("./background.js").Background | undefined} */
  background;
  /** True if a resident object must not be used for another call. */
  isStale = false;
  /** @type {import("../workflow/stored-steps.js").StoredSteps | undefined} A workflow's steps, which outlive a stale object. */
  storedSteps;
  /** @type {(() => void)[] | undefined} */
  #deferred;

  /**
   * @param {import("./definition.js").Definition} definition
   * @param {string} key
   */
  constructor(definition, key) {
    this.definition = definition;
    this.key = key;
  }

  /** Returns the session that replaces a stale one, if it has anything to keep. */
  successor() {
    const { storedSteps } = this;
    return storedSteps && this.invocation?.isResident ? Object.assign(new Session(this.definition, this.key), { storedSteps }) : undefined;
  }

  /** Returns the running call, or throws if it has ended. */
  current() {
    if (this.invocation === undefined) {
      const advice = "await all work before returning, and do not keep `this`, its state or its sockets in a module variable";
      throw new Error(`this ${this.definition.name} was used after its call ended: ${advice}`);
    }
    this.guard?.();
    return this.invocation;
  }

  /** Like `current`, but also rejects code that an earlier call of a resident object suspended. The lower layer checks that itself. */
  own() {
    expectCall("an object can be used");
    return this.current();
  }

  /**
   * Throws unless the object may write now.
   *
   * @param {WriteKind} kind
   * @param {string} [name] The row's key or the timer's name.
   */
  beforeWrite(kind, name) {
    this.current();
    if (this.reader !== undefined) {
      throw new Error(`${this.reader} is read-only, but it or the constructor tried to write (${kind}): move the write to a @call method`);
    }
    const { reservedPrefix } = this.definition;
    if (reservedPrefix !== undefined && name?.startsWith(reservedPrefix)) {
      throw new TypeError(`names that start with ${reservedPrefix} are reserved for the SDK: rename "${name}"`);
    }
  }

  /**
   * Registers a function that runs after the method has succeeded, within its transaction.
   *
   * @param {() => void} action
   */
  defer(action) {
    (this.#deferred ??= []).push(action);
  }

  /** Forgets the deferred functions, because the call's writes have been discarded. */
  dropDeferred() {
    this.#deferred = undefined;
  }

  /** Runs the deferred functions. */
  flush() {
    const actions = this.#deferred;
    if (actions === undefined) return;
    this.#deferred = undefined;
    for (const action of actions) action();
  }
}
