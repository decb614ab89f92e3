// The export `async-handler`, for a shard handler that may await.

import { beginCall, runHousekeeping } from "../call.js";
import { fail } from "../fail.js";
import { log } from "../log.js";

/** The node reports this failure as a trap. `docs/design/classes.md` defines the code. */
const EXCEPTION = { tag: "failed", val: "[shardloom:exception] " };

let hasWarned = false;

/** @param {number} delay In milliseconds. */
function warnOfCancelledTimeout(delay) {
  hasWarned = true;
  log.warn?.(
    `a timeout or interval of ${delay} ms was cancelled because its call ended: await it, clear it, use a timer, or give the class the setting background ` +
      "(logged once per instance)",
  );
}

/** @param {{ handle(request: unknown): unknown }} handler */
export function asynchronous(handler) {
  return {
    /** @param {unknown} request */
    async handle(request) {
      const busy = runHousekeeping();
      if (busy !== undefined) await busy;
      const call = beginCall();
      let hasSucceeded = false;
      try {
        const reply = handler.handle(request);
        const result = reply instanceof Promise ? await call.until(reply) : reply;
        if (call.isStrict) await call.until(call.finish()).catch(fail);
        hasSucceeded = !call.hasFatalError;
        if (hasSucceeded) return result;
      } catch (error) {
        if (!call.hasFatalError) throw error;
      } finally {
        // The node drops an instance that returns with an operation in flight.
        const cancelled = call.end();
        if (hasSucceeded && call.cancelledTimeout !== undefined && !hasWarned) warnOfCancelledTimeout(call.cancelledTimeout);
        if (cancelled !== undefined) await cancelled;
      }
      throw EXCEPTION;
    },
  };
}
