// Stubs, whose methods forward their name and arguments.

import { checkSignal, encodeArguments } from "./encoding.js";

/** @typedef {import("./session.js").Session} Session */

/**
 * @param {(method: string, body: string) => unknown} forward
 * @param {boolean} mayBeWorkflow
 * @returns {object}
 */
export function stub(forward, mayBeWorkflow = false) {
  return new Proxy({}, {
    get(_, name) {
      // A stub must not look like a promise.
      if (typeof name !== "string" || name === "then") return undefined;
      return (/** @type {unknown[]} */ ...values) => {
        if (mayBeWorkflow) checkSignal(name, values);
        return forward(name, encodeArguments(values, name));
      };
    },
  });
}

/**
 * Throws unless a timer or message can call this method of the session's own class.
 *
 * @param {Session} session
 * @param {string} name
 */
export function expectTarget({ definition }, name) {
  const kind = definition.methods.get(name)?.kind;
  if (kind === "call" || kind === "internal") return;
  throw new TypeError(`a timer or message cannot call ${definition.name}.${name}: it must be a method with @internal or @call`);
}
