// `node:util`. Formatting is Node.js's own code, from `node-inspect-extracted`.

/// <reference path="./polyfills.d.ts" />

import comparisons from "assert/build/internal/util/comparisons.js";

import { withCode } from "./errors.js";

export { format, formatWithOptions, inspect, stripVTControlCharacters } from "./inspect.cjs";
export { default as types } from "./util/types.js";

/** @typedef {(this: unknown, ...args: unknown[]) => unknown} Callable */

export const { isDeepStrictEqual } = comparisons;
export const { isArray } = Array;

const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");

/** @param {Callable & { [PROMISIFIED]?: Callable }} original */
export function promisify(original) {
  if (typeof original !== "function") throw withCode("ERR_INVALID_ARG_TYPE", new TypeError("promisify expects a function"));
  /** @type {Callable} */
  function promisified(...args) {
    return new Promise((resolve, reject) => {
      original.call(this, ...args, (/** @type {unknown} */ error, /** @type {unknown} */ value) => (error ? reject(error) : resolve(value)));
    });
  }
  return original[PROMISIFIED] ?? Object.assign(promisified, { [PROMISIFIED]: promisified });
}
promisify.custom = PROMISIFIED;

/**
 * @param {(...args: unknown[]) => Promise<unknown>} original
 * @returns {Callable}
 */
export function callbackify(original) {
  return function (...args) {
    const callback = /** @type {Callable} */ (args.pop());
    const falsy = (/** @type {unknown} */ reason) =>
      Object.assign(new Error("Promise was rejected with falsy value"), { code: "ERR_FALSY_VALUE_REJECTION", reason });
    original.apply(this, args).then(
      (value) => callback.call(this, null, value),
      (error) => callback.call(this, error || falsy(error)),
    );
  };
}

/**
 * @param {Function} child
 * @param {Function} parent
 */
export function inherits(child, parent) {
  Object.defineProperty(child, "super_", { value: parent, writable: true, configurable: true });
  Object.setPrototypeOf(child.prototype, parent.prototype);
}

/**
 * @param {Callable} original
 * @param {string} message
 */
export function deprecate(original, message) {
  let hasWarned = false;
  function warn() {
    if (!hasWarned) console.warn(`DeprecationWarning: ${message}`);
    hasWarned = true;
  }
  return new Proxy(original, {
    apply: (...args) => (warn(), Reflect.apply(...args)),
    construct: (...args) => (warn(), Reflect.construct(...args)),
  });
}

/** `NODE_DEBUG` is never set in a component, so every section is disabled. */
export const debuglog = () => Object.assign(() => {}, { enabled: false });
export { debuglog as debug };
