// Calls the host's primitives.

import * as primitives from "shardloom:shard/crypto@0.1.0";

import { expectDeployment } from "../starting.js";
import { operationError } from "./errors.js";
import { fillRandom } from "./random.js";

/**
 * Runs a function of the host, and converts its errors. There is no host during the build, so top-level code that gets here is postponed
 * to the start of each instance.
 *
 * @template T
 * @param {(host: typeof primitives) => T} operation
 * @param {(message: string) => Error} toError
 */
export function callHost(operation, toError = operationError) {
  expectDeployment("computes with crypto.subtle");
  try {
    return operation(primitives);
  } catch (error) {
    const { payload } = /** @type {{ payload?: primitives.CryptoError }} */ (error);
    throw payload === undefined ? error : toError(payload.val);
  }
}

/**
 * Returns the bytes of a new key. They are never generated during the build, where they would become part of the component.
 *
 * @param {number} length
 */
export function randomKey(length) {
  expectDeployment("generates a key");
  return fillRandom(new Uint8Array(length));
}
