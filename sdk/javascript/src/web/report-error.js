// `reportError`.

import { report } from "../mistake.js";

/** @param {unknown} error */
export function reportError(error) {
  report("uncaught exception", error);
}
