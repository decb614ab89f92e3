// The engine's monotonic clock, captured before `web/performance.js` replaces the global.

import { isBuilding } from "./starting.js";

const native = globalThis.performance;

/** @type {{ monotonic: number, epoch: number } | undefined} */
let start;
/** Milliseconds by which a flush has set the clocks forward. */
let skipped = 0;

/** The first time that the instance read the clock. The engine's own origin is a time on the build machine. */
export function origin() {
  if (isBuilding()) return { monotonic: native.now(), epoch: 0 };
  return (start ??= { monotonic: native.now(), epoch: Date.now() });
}

/** Milliseconds since the origin. */
export function elapsed() {
  const { monotonic } = origin();
  return native.now() - monotonic + skipped;
}

/**
 * Lets the caller set this clock and `Date` forward. Libraries such as lodash read the time in a timeout's callback, and
 * wait again if it has run early.
 */
export function controlClocks() {
  const [Real, realNow, own] = [Date, Date.now, Object.getOwnPropertyDescriptor(Date, "now")];
  const now = () => realNow() + Math.ceil(skipped);
  Real.now = now;
  globalThis.Date = new Proxy(Real, {
    construct: (_, given, as) => Reflect.construct(Real, given.length > 0 ? given : [now()], as),
    get: (_, name) => (name === "now" ? now : Reflect.get(Real, name)),
  });
  return {
    /** @param {number} time */
    skipTo(time) {
      skipped += Math.max(time - elapsed(), 0);
    },
    restore() {
      skipped = 0;
      globalThis.Date = Object.defineProperty(Real, "now", own ?? {});
    },
  };
}
