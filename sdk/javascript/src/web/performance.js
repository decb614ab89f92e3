// `performance`.

import { elapsed, origin } from "../clock.js";
import { EventTarget } from "./events.js";
import { INTERNAL, defineInterface, expectInternal } from "./webidl.js";

export class Performance extends EventTarget {
  /** @param {unknown} [key] */
  constructor(key = undefined) {
    expectInternal(key);
    super();
  }

  get timeOrigin() {
    return origin().epoch;
  }

  now() {
    return elapsed();
  }

  toJSON() {
    return { timeOrigin: this.timeOrigin };
  }
}

defineInterface(Performance, "Performance");

export const performance = new Performance(INTERNAL);
