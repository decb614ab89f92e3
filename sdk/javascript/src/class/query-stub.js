// `this.query`.

import { ask, askOf } from "../questions.js";
import { parseOptional } from "./encoding.js";
import { stub } from "./stub.js";

/**
 * @param {import("./session.js").Session} session
 * @param {string[]} address A key, or a workload and a key.
 */
export function queryStub(session, address) {
  const [first, key] = /** @type {[string, string]} */ (address);
  return stub((method, body) => {
    session.current();
    return parseOptional(address.length > 1 ? askOf(first, key, method, body) : ask(first, method, body));
  });
}
