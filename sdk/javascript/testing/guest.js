// While a handler under test runs, this process has no more than a guest has.

import { install } from "../src/intl/install.js";
import { timeouts } from "../src/timeouts.js";
import * as absent from "../src/web/absent.js";
import { crypto } from "../src/web/crypto.js";
import { PARTS } from "./own-modules.js";

const machineNow = Date.now;

/** A signal that no clock of the machine aborts: `fetch` knows its time. */
function timeout(milliseconds) {
  const { signal } = new AbortController();
  timeouts.set(signal, milliseconds);
  return signal;
}

/** A method of dates without the name of the zone behind its text, which QuickJS leaves out. */
function withoutZone(name) {
  const own = Date.prototype[name];
  return [Date.prototype, name, function () { return own.call(this).replace(/ \(.*\)$/, ""); }];
}

/** `Date` with a clock that shows this time, unless the test has put one of its own in place. */
function dateAt(now) {
  if (Date.now !== machineNow) return Date;
  return new Proxy(Date, {
    apply: (real) => String(new real(now)),
    construct: (real, given, as) => Reflect.construct(real, given.length > 0 ? given : [now], as),
    get: (real, name) => (name === "now" ? () => now : real[name]),
  });
}

/** Takes away what a guest has not, and shows it the time of its world and its `fetch`; gives what brings all back. */
export function asGuest(now, fetch) {
  const globals = Object.entries({ ...absent, crypto, fetch, Date: dateAt(now) }).map(([name, value]) => [globalThis, name, value]);
  const shown = [...globals, [AbortSignal, "timeout", timeout], withoutZone("toString"), withoutZone("toTimeString")];
  const before = shown.map(([object, name]) => [object, name, Object.getOwnPropertyDescriptor(object, name)]);
  const uninstall = install(PARTS);
  for (const [object, name, value] of shown) Object.defineProperty(object, name, { value, configurable: true, writable: true });
  return () => {
    uninstall();
    for (const own of before) Object.defineProperty(...own);
  };
}
