// What a handler throws and nobody expects. `mistake-common.js` is the same for hosts without a log.

import { exit } from "wasi:cli/exit@0.2.0";

import { owningCall } from "./context.js";
import { described } from "./described.js";
import { log } from "./log.js";

/** Logs an error that does not end the call. */
export function report(kind, error) {
  log.error(`${kind}: ${described(error)}`);
}

/** QuickJS throws null if it cannot even allocate the error. */
const isOutOfMemory = (error) => error === null || (error instanceof Error && error.name === "InternalError" && error.message === "out of memory");

/**
 * Logs the error, and ends the component, so that nothing remains of what the call wrote. It returns in tests, and if the
 * node undoes the call from a checkpoint.
 */
export function endBy(error, call = owningCall()) {
  log.error(described(error));
  // The node reports an exceeded memory limit only if the guest traps.
  if (call?.hasCheckpoint && !call.hasEnded && !isOutOfMemory(error)) call.hasFatalError = true;
  else exit({ tag: "err" });
}
