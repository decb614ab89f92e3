// The engine's monotonic clock, captured before `web/performance.js` replaces the global.

import { isBuilding } from "./starting.js";

const native = globalThis.performance;

/** @type {{ monotonic: number, epoch: number } | undefined} */
let start;

/** The first time that the instance read the clock. The engine's own origin is a time on the build machine. */
export function origin() {
  if (isBuilding()) return { monotonic: native.now(), epoch: 0 };
  return (start ??= { monotonic: native.now(), epoch: Date.now() });
}

/** Milliseconds since the origin. */
export function elapsed() {
  const { monotonic } = origin();
  return native.now() - monotonic;
}
