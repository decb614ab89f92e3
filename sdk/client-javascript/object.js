// The proxy behind `client.object`, which turns method calls into requests. `object.d.ts` has its types.

import { encodeArguments } from "./arguments.js";
import { toError } from "./errors.js";
import { Subscription } from "./subscription.js";
import { idempotencyKeyOf, toHeaders } from "./text.js";

/** Size of a generated idempotency key. With 32 hex digits, a retry gets the stored reply even with a new token. */
const IDEMPOTENCY_KEY_BYTES = 16;
/** Options that a method's `with` accepts, and that only `subscribe` uses. */
export const SUBSCRIPTION_OPTIONS = ["after", "silence", "onBreak", "onOpen"];

/** @import { ConnectOptions } from "./client.js" */
/** @import { MethodOptions, ObjectOptions, Target } from "./object.js" */

/**
 * @param {Target} target
 * @param {ObjectOptions} options
 */
export function objectProxy(target, options) {
  const { workload, key } = target;
  if (typeof workload !== "string" || (typeof key !== "string" && typeof key !== "number")) {
    throw new TypeError('an object needs a workload and a key, as in client.object("chat", "lobby")');
  }
  if ("idempotencyKey" in options) {
    throw new TypeError("an idempotency key identifies one call: use object.METHOD.with({ idempotencyKey })(...)");
  }
  return new Proxy({ [Symbol.toStringTag]: `${workload}/${key}` }, new ObjectHandler(target, options));
}

/**
 * Returns true for the properties that `await`, `JSON.stringify` and UI frameworks probe for. A method would make them send requests.
 * @param {string} name
 */
const isProbe = (name) => name === "then" || name === "toJSON" || name[0] === "$" || (name[0] === "_" && name[1] === "_");

/** The handler of the proxy. A gateway creates one in each request, so it creates a method only when that is used. */
class ObjectHandler {
  /**
   * @param {Target} target
   * @param {ObjectOptions} options
   */
  constructor(target, options) {
    this.target = target;
    this.options = options;
    /** @type {Record<string, unknown>} */
    this.methods = {};
  }

  /**
   * @param {object} members
   * @param {string | symbol} name
   */
  get(members, name) {
    if (name === "$connect") return (this.methods[name] ??= this.connect.bind(this));
    if (typeof name === "symbol" || name in members || isProbe(name)) return Reflect.get(members, name);
    return (this.methods[name] ??= remoteMethod(this.target, name, this.options));
  }

  set() {
    return false;
  }

  /** @param {ConnectOptions} own */
  connect(own = {}) {
    const { client, workload, key } = this.target;
    const { headers, signal } = this.options;
    return client.connect(workload, key, "", merge({ headers, signal }, own));
  }
}

/**
 * @param {Target} target
 * @param {string} name
 * @param {MethodOptions} options
 * @returns {(...values: unknown[]) => Promise<unknown>}
 */
function remoteMethod(target, name, options) {
  const { timeout } = options;
  if (timeout !== undefined && !(typeof timeout === "number" && timeout > 0)) {
    throw new TypeError(`timeout must be a positive number of milliseconds, not ${JSON.stringify(timeout)}`);
  }
  /** @param {unknown[]} values */
  async function call(...values) {
    if (name === "signal" && values.length === 2 && values[1] === undefined && (await mayBeWorkflow(target, options))) {
      throw new TypeError(`the value of the signal ${JSON.stringify(values[0])} is undefined: pass a value or null, or omit it to send true`);
    }
    const idempotencyKey = idempotencyKeyOf(options.idempotencyKey) ?? target.newIdempotencyKey?.();
    if (idempotencyKey !== undefined && options.headers !== undefined && toHeaders(options.headers).has("idempotency-key")) {
      throw new TypeError("an object sets the header idempotency-key itself: use object.METHOD.with({ idempotencyKey })(...)");
    }
    const reply = await target.call(name, encodeArguments(name, values), options, idempotencyKey);
    try {
      return reply.body.length === 0 ? undefined : reply.json();
    } catch (cause) {
      const detail = `the result of ${name} is not JSON: use client.call for a handler that is not a class`;
      throw toError({ code: "bad-answer", detail, executed: "unknown", retryable: false, idempotencyKey, cause }, true, reply.tries);
    }
  }
  /** @param {MethodOptions} own */
  call.with = (own) => remoteMethod(target, name, merge(options, own));
  /** @param {unknown[]} values */
  call.subscribe = (...values) => {
    const args = encodeArguments(name, values);
    const params = args === "[]" ? undefined : { args };
    return new Subscription(target.client.follow(target.workload, target.key, name, { ...options, params }));
  };
  return call;
}

/**
 * Returns false if the object is known not to be a workflow, whose `signal` would take an undefined value as true.
 * @param {Target} target
 * @param {MethodOptions} options
 */
async function mayBeWorkflow({ client, workload, key }, { headers, signal }) {
  try {
    const status = (await client.ask(workload, key, "status", { headers, signal })).json();
    return status === null || "steps" in Object(status);
  } catch (error) {
    return Object(error).code !== "invalid";
  }
}

/**
 * Lays options over others. Headers are combined, and either signal aborts.
 * @template {ObjectOptions} Options
 * @param {ObjectOptions} outer
 * @param {Options} inner
 * @returns {Options}
 */
function merge(outer, inner) {
  /** @type {Record<string, unknown>} */
  const merged = { ...outer };
  for (const [name, value] of Object.entries(inner)) if (value !== undefined || !(name in merged)) merged[name] = value;
  merged.signal = outer.signal && inner.signal ? AbortSignal.any([outer.signal, inner.signal]) : (inner.signal ?? outer.signal);
  if (merged.headers !== undefined) {
    const headers = toHeaders(outer.headers);
    toHeaders(inner.headers).forEach((value, name) => headers.set(name, value));
    merged.headers = Object.fromEntries(headers);
  }
  return /** @type {Options} */ (merged);
}

/** Avoids `crypto.randomUUID`, which a page that is served over plain HTTP does not have. */
export function randomIdempotencyKey() {
  const bytes = crypto.getRandomValues(new Uint8Array(IDEMPOTENCY_KEY_BYTES));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
