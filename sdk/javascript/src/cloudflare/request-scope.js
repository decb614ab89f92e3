// The Worker request that the running code belongs to. Code in an object has none.

import { currentCall, whenIdle } from "../call.js";
import { report } from "../mistake.js";

/** @typedef {import("../call.js").Call & { requestScope?: RequestScope }} ScopedCall */

export class RequestScope {
  /** The number of stub calls that have not finished. */
  #stubCalls = 0;
  #hasResponded = false;
  /** @type {((value?: unknown) => void) | undefined} */
  #onLastCall;

  /**
   * Becomes the scope of the running call.
   *
   * @param {import("../web/request.js").Request} request
   * @param {(task: unknown) => void} waitUntil
   */
  constructor(request, waitUntil) {
    this.request = request;
    this.waitUntil = waitUntil;
    /** @type {ScopedCall} */ (currentCall()).requestScope = this;
  }

  beginStubCall() {
    if (this.#stubCalls++ === 0 && this.#hasResponded) this.#waitForStubCalls();
  }

  endStubCall() {
    if (--this.#stubCalls === 0) this.#onLastCall?.();
  }

  /** Records that the handler has returned. A stub call that it has not awaited would otherwise be cancelled. */
  noteResponse() {
    this.#hasResponded = true;
    if (this.#stubCalls > 0) this.#waitForStubCalls();
  }

  #waitForStubCalls() {
    // The continuation of the last call may start another.
    this.waitUntil(new Promise((resolve) => (this.#onLastCall = resolve)).then(whenIdle));
  }
}

export const requestScope = () => /** @type {ScopedCall | undefined} */ (currentCall())?.requestScope;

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
