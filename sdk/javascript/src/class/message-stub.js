// `this.send`.

import { send, sendTo } from "../messages.js";
import { expectTarget, stub } from "./stub.js";

/**
 * @param {import("./session.js").Session} session
 * @param {string[]} address A key, or a workload and a key.
 */
export function messageStub(session, address) {
  const [first, key] = /** @type {[string, string]} */ (address);
  return stub((method, body) => {
    session.beforeWrite("message");
    if (address.length > 1) return sendTo(first, key, method, body);
    expectTarget(session, method);
    send(first, method, body);
  }, address.length > 1 || session.definition.isWorkflow);
}
