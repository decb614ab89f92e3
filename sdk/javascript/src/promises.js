// Makes promises carry the asynchronous context, and tracks unhandled rejections. QuickJS has no hooks for either.
// `then` and the static methods are patched here. For `await`, `bin/instrument.js` inserts calls to `HOOKS`.

import { currentCall } from "./call.js";
import { context } from "./context.js";
import { report } from "./mistake.js";
import { noteHandled, noteUncaught, unhandled } from "./rejections.js";

/** @typedef {import("./context.js").Frame} Frame */

const { then } = Promise.prototype;
const enqueue = globalThis.queueMicrotask;

/**
 * Promises that a callback or an async function has returned. Their next `then` only forwards a rejection.
 *
 * @type {WeakSet<object>}
 */
const returned = new WeakSet();

const HOOKS = {
  context,

  /**
   * Runs after `await`.
   *
   * @param {Frame} frame
   * @param {unknown} [value]
   */
  resume(frame, value) {
    context.current = frame;
    context.resumptions++;
    return value;
  },

  /**
   * Runs when an exception reaches a `try` statement that awaits.
   *
   * @param {Frame} frame
   * @param {unknown} reason
   */
  caught(frame, reason) {
    context.current = frame;
    context.resumptions++;
    noteHandled(reason);
    return reason;
  },

  /** @param {unknown} reason The reason with which a promise is being rejected. */
  rejected(reason) {
    // Top-level `await` is not instrumented, so handlers in top-level code would go unnoticed.
    const call = currentCall();
    if (call === undefined) return reason;
    unhandled.add(reason);
    noteUncaught(reason);
    call.check();
    return reason;
  },

  /** @param {unknown} value The value with which a promise is being resolved. */
  returned(value) {
    if (value instanceof Promise) returned.add(value);
    return value;
  },

  /** @param {Promise<unknown>} promise A promise that has no reactions yet. */
  created(promise) {
    then.call(promise, undefined, onRejection);
    return promise;
  },
};

/** @param {unknown} reason */
function onRejection(reason) {
  // Returning a reason that is a promise would adopt its state.
  HOOKS.rejected(reason);
}

/**
 * @param {Frame} frame
 * @param {Function} callback
 * @param {unknown} argument
 */
function react(frame, callback, argument) {
  context.current = frame;
  context.resumptions++;
  try {
    return HOOKS.returned(callback(argument));
  } catch (error) {
    throw HOOKS.rejected(error);
  }
}

const PROTOTYPE = {
  /**
   * @this {Promise<unknown>}
   * @param {unknown} onFulfilled
   * @param {unknown} onRejected
   */
  then(onFulfilled, onRejected) {
    const frame = context.current;
    const onlyForwards = returned.delete(this);
    return then.call(this, typeof onFulfilled === "function" ? (value) => react(frame, onFulfilled, value) : undefined, (reason) => {
      if (typeof onRejected !== "function") throw HOOKS.rejected(reason);
      if (onlyForwards) HOOKS.rejected(reason);
      else noteHandled(reason);
      return react(frame, onRejected, reason);
    });
  },
};

Object.assign(Promise.prototype, PROTOTYPE);

for (const name of ["all", "any", "race", "reject", "try", "withResolvers"]) {
  const apply = (/** @type {Function} */ method, /** @type {unknown} */ self, /** @type {unknown[]} */ values) => {
    const result = Reflect.apply(method, self, values);
    if (name === "race") currentCall()?.noteWait();
    if (self === Promise) HOOKS.created(name === "withResolvers" ? result.promise : result);
    return result;
  };
  Reflect.set(Promise, name, new Proxy(Reflect.get(Promise, name), { apply }));
}

/** @param {() => void} callback */
globalThis.queueMicrotask = function queueMicrotask(callback) {
  if (typeof callback !== "function") throw new TypeError("queueMicrotask expects a function");
  const frame = context.current;
  enqueue(() => {
    context.current = frame;
    context.resumptions++;
    try {
      callback();
    } catch (error) {
      noteUncaught(error);
      report("uncaught exception", error);
    }
  });
};

Object.defineProperty(globalThis, "__shardloomHooks", { value: HOOKS });
