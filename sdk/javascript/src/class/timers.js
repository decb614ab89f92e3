// `this.timer` and `this.timers`.

import { decode } from "#engine";

import { expectText } from "../bytes.js";
import * as timers from "../timers.js";
import { millisecondsOf } from "./duration.js";
import { parseArguments } from "./encoding.js";
import { expectTarget, stub } from "./stub.js";

/** @typedef {import("./session.js").Session} Session */

/**
 * @param {string} name
 * @param {import("./types.js").When} when
 * @param {string} method
 * @param {string} body
 */
function set(name, when, method, body) {
  const due = Object(when instanceof Date ? { at: when } : typeof when === "object" && when !== null ? when : { after: when ?? NaN });
  if (due.first !== undefined || due.zone !== undefined) return timers.repeat(name, due, method, body);
  const time = (/** @type {unknown} */ duration) => (duration === undefined ? undefined : millisecondsOf(duration, `the time of the timer ${name}`));
  timers.set(name, Object({ at: due.at, after: time(due.after), every: time(due.every) }), method, body);
}

/**
 * @param {Session} session
 * @param {string} name
 * @param {import("./types.js").When} when
 */
export function timerStub(session, name, when) {
  expectText("the name of a timer", name);
  let isUsed = false;
  const targets = stub((method, body) => {
    session.beforeWrite("timer", name);
    expectTarget(session, method);
    set(name, when, method, body);
  }, session.definition.isWorkflow);
  session.defer(() => {
    if (!isUsed) throw new TypeError(`the timer ${name} has no method to call: write this.timer(name, when).method(arguments)`);
  });
  // Naming a method counts, because the object may catch an error in its arguments.
  return new Proxy(targets, { get: (_, method) => ((isUsed ||= method !== "then"), Reflect.get(targets, method)) });
}

/**
 * @param {Session} session
 * @returns {import("./types.js").Timers}
 */
export function timersOf(session) {
  const { reservedPrefix } = session.definition;
  return {
    cancel(name) {
      session.beforeWrite("timer", expectText("the name of a timer", name));
      return timers.cancel(name);
    },
    list() {
      session.current();
      const own = timers.all().filter(({ name }) => reservedPrefix === undefined || !name.startsWith(reservedPrefix));
      return own.map(({ body, ...timer }) => ({ ...timer, args: parseArguments(decode(body)) }));
    },
  };
}
