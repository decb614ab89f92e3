// Derives the callback form of a function from its synchronous form.

import { withCode } from "./errors.js";

/**
 * Returns a function that runs `compute` in a microtask, and passes the outcome to its last argument.
 *
 * @param {(...args: never[]) => unknown} compute
 * @returns {(...args: unknown[]) => void}
 */
export function withCallback(compute) {
  return (...args) => {
    const callback = args.pop();
    if (typeof callback !== "function") throw withCode("ERR_INVALID_ARG_TYPE", new TypeError("the last argument must be a callback"));
    queueMicrotask(() => {
      let result;
      try {
        result = Reflect.apply(compute, undefined, args);
      } catch (error) {
        return callback(error);
      }
      callback(null, result);
    });
  };
}

/**
 * The same for a function that is synchronous if it gets no callback.
 *
 * @param {(...args: never[]) => unknown} compute
 * @returns {(...args: unknown[]) => unknown}
 */
export function withOptionalCallback(compute) {
  return (...args) => Reflect.apply(typeof args.at(-1) === "function" ? withCallback(compute) : compute, undefined, args);
}
