// What a handler throws and nobody expects. `mistake-common.js` is the same for hosts without a log.

import { exit } from "wasi:cli/exit@0.2.0";

import { described } from "./described.js";
import { log } from "./log.js";

/** Logs an error that does not end the call. */
export function report(kind, error) {
  log.error(`${kind}: ${described(error)}`);
}

/** Tells the node's log, and ends the component, so that nothing remains of what the call wrote. In tests it returns. */
export function endBy(error) {
  log.error(described(error));
  exit({ tag: "err" });
}
