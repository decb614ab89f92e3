// `performance` of each component. That of QuickJS counts from a time of the machine that has built it: on a node it may be below 0.

import { isBuilding } from "../starting.js";

const own = globalThis.performance;
let origin;

/** It counts from the first time that an instance asks. */
function begun() {
  if (isBuilding()) return { at: own.now(), time: 0 };
  return (origin ??= { at: own.now(), time: Date.now() });
}

globalThis.performance = {
  now() {
    const { at } = begun();
    return own.now() - at;
  },
  get timeOrigin() {
    return begun().time;
  },
};
