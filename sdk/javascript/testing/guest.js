// While a handler under test runs, this process has no more than a guest has.

import * as absent from "../src/web/absent.js";
import { refuseZones } from "../src/web/dates.js";

const machineNow = Date.now;

/** `Date` with a clock that shows this time, unless the test has put one of its own in place. */
function dateAt(now) {
  if (Date.now !== machineNow) return Date;
  return new Proxy(Date, {
    apply: (real) => String(new real(now)),
    construct: (real, given, as) => Reflect.construct(real, given.length > 0 ? given : [now], as),
    get: (real, name) => (name === "now" ? () => now : real[name]),
  });
}

/** Takes away what a guest has not, and shows it the time of its world; gives what brings all back. */
export function asGuest(now) {
  const shown = { ...absent, Date: dateAt(now) };
  const before = Object.keys(shown).map((name) => [name, Object.getOwnPropertyDescriptor(globalThis, name)]);
  const zones = refuseZones();
  for (const [name] of before) Object.defineProperty(globalThis, name, { value: shown[name], configurable: true, writable: true });
  return () => {
    zones();
    for (const [name, own] of before) Object.defineProperty(globalThis, name, own);
  };
}
