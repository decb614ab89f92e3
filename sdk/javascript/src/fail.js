// Ends a shard handler's call with an error.

import { Failure } from "./failure.js";
import { endBy } from "./mistake.js";

/**
 * Rejects the call if the error is a Failure. Logs any other error, and traps.
 *
 * @param {unknown} error
 * @param {boolean} [precedesMethod] Whether a class has denied the caller, or lacks the method.
 * @returns {never}
 */
export function fail(error, precedesMethod = false) {
  if (error instanceof Failure && precedesMethod) throw { tag: error.tag, val: error.message, reason: error.tag === "failed" ? "denied" : "unknown-method" };
  if (error instanceof Failure) throw { tag: error.tag, val: error.message };
  endBy(error);
  throw error;
}
