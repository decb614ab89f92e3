// The proxy behind `client.object`, which turns method calls into requests. `object.d.ts` has its types.

import { encodeArguments } from "./arguments.js";
import { toError } from "./errors.js";
import { Subscription } from "./subscription.js";
import { idempotencyKeyOf, toHeaders } from "./text.js";

/** Size of a generated idempotency key. With 32 hex digits, a retry gets the stored reply even with a new token. */
const IDEMPOTENCY_KEY_BYTES = 16;
/** Properties that `await`, `JSON.stringify` and UI frameworks probe for. A method would make them send requests. */
const NOT_A_METHOD = /^(then$|toJSON$|\$|__)/;
/** Options that a method's `with` accepts, and that only `subscribe` uses. */
const SUBSCRIPTION_OPTIONS = ["after", "silence", "onBreak", "onOpen"];

/** @import { ConnectOptions } from "./client.js" */
/** @import { MethodOptions, ObjectOptions, Target } from "./object.js" */

/**
 * @param {Target} target
 * @param {ObjectOptions} options
 */
export function objectProxy(target, options) {
  const { client, workload, key } = target;
  if (typeof workload !== "string" || !["string", "number"].includes(typeof key)) {
    throw new TypeError('an object needs a workload and a key, as in client.object("chat", "lobby")');
  }
  if ("idempotencyKey" in options) {
    throw new TypeError("an idempotency key identifies one call: use object.METHOD.with({ idempotencyKey })(...)");
  }
  const { headers, signal } = options;
  const members = Object.freeze({
    [Symbol.toStringTag]: `${workload}/${key}`,
    /** @param {ConnectOptions} [own] */
    $connect: (own = {}) => client.connect(workload, key, "", merge({ headers, signal }, own)),
  });
  /** @type {Map<string, unknown>} */
  const methods = new Map();
  return new Proxy(members, {
    get(_, name) {
      if (typeof name === "symbol" || name in members || NOT_A_METHOD.test(name)) return Reflect.get(members, name);
      if (!methods.has(name)) methods.set(name, remoteMethod(target, name, options));
      return methods.get(name);
    },
  });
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
    const idempotencyKey = idempotencyKeyOf(options.idempotencyKey) ?? (target.isRetriedByNode ? undefined : randomKey());
    if (idempotencyKey !== undefined && toHeaders(options.headers).has("idempotency-key")) {
      throw new TypeError("an object sets the header idempotency-key itself: use object.METHOD.with({ idempotencyKey })(...)");
    }
    const callOptions = Object.fromEntries(Object.entries(options).filter(([option]) => !SUBSCRIPTION_OPTIONS.includes(option)));
    const reply = await target.call(name, encodeArguments(name, values), { ...callOptions, idempotencyKey });
    try {
      return reply.body.length === 0 ? undefined : reply.json();
    } catch (cause) {
      const detail = `the result of ${name} is not JSON: use client.call for a handler that is not a class`;
      throw toError({ code: "bad-answer", detail, executed: "unknown", retryable: false, idempotencyKey, cause }, true, reply.tries);
    }
  }
  return Object.assign(call, {
    /** @param {MethodOptions} own */
    with: (own) => remoteMethod(target, name, merge(options, own)),
    /** @param {unknown[]} values */
    subscribe(...values) {
      const args = encodeArguments(name, values);
      const params = args === "[]" ? undefined : { args };
      return new Subscription(target.client.follow(target.workload, target.key, name, { ...options, params }));
    },
  });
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
  const headers = toHeaders(outer.headers);
  toHeaders(inner.headers).forEach((value, name) => headers.set(name, value));
  const signal = outer.signal && inner.signal ? AbortSignal.any([outer.signal, inner.signal]) : (inner.signal ?? outer.signal);
  const given = Object.entries(inner).filter(([, value]) => value !== undefined);
  return { ...inner, ...outer, ...Object.fromEntries(given), headers: Object.fromEntries(headers), signal };
}

/** Avoids `crypto.randomUUID`, which a page that is served over plain HTTP does not have. */
function randomKey() {
  const bytes = crypto.getRandomValues(new Uint8Array(IDEMPOTENCY_KEY_BYTES));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
