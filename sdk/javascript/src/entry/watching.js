// The first module of a build: from here on the handler's code outside of functions runs, and the clock tells on it.

import { expectInstance, setStarting } from "../starting.js";

const Real = Date;
// For a package, the build is the time at which it was loaded, and all later readings are measured from it correctly.
const note = () => expectInstance("reads the clock", false);

setStarting("build");
globalThis.Date = new Proxy(Real, {
  construct(_, given, as) {
    if (given.length === 0) note();
    return Reflect.construct(Real, given, as);
  },
  get: (_, name) => (name === "now" ? () => (note(), Real.now()) : Real[name]),
});

export function stopWatching() {
  globalThis.Date = Real;
  setStarting(undefined);
}
