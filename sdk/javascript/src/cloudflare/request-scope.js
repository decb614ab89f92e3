// The Worker request that the running code belongs to. Code in an object has none.

import { currentCall } from "../call.js";
import { report } from "../mistake.js";

/**
 * @typedef {object} RequestScope
 * @property {string} url
 * @property {boolean} isUpgrade
 * @property {(task: unknown) => void} waitUntil
 * @property {(key: string, method: string, message: Uint8Array) => Promise<Uint8Array>} callObject
 */

/** @type {WeakMap<object, RequestScope>} */
const scopes = new WeakMap();

/** @param {RequestScope} scope */
export function enterScope(scope) {
  scopes.set(/** @type {object} */ (currentCall()), scope);
}

export function requestScope() {
  const call = currentCall();
  return call && scopes.get(call);
}

/**
 * Extends a Worker's request. An object's timeouts and requests continue anyway.
 *
 * @param {unknown} task
 */
export function waitUntil(task) {
  const scope = requestScope();
  if (scope) scope.waitUntil(task);
  else Promise.resolve(task).catch((error) => report("a waitUntil task failed", error));
}
