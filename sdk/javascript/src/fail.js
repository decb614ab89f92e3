// Ends a shard handler's call with an error.

import { Failure } from "./failure.js";
import { endBy } from "./mistake.js";

/**
 * Rejects the call if the error is a Failure. Logs any other error, and traps.
 *
 * @param {unknown} error
 * @returns {never}
 */
export function fail(error) {
  if (error instanceof Failure) throw { tag: error.tag, val: error.message };
  endBy(error);
  throw error;
}
