// The export `async-handler`, for a shard handler that may await.

import { beginCall, runHousekeeping } from "../call.js";
import { log } from "../log.js";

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
      try {
        const reply = handler.handle(request);
        return reply instanceof Promise ? await call.until(reply) : reply;
      } finally {
        // The node drops an instance that returns with an operation in flight.
        const cancelled = call.end();
        if (call.cancelledTimeout !== undefined && !hasWarned) warnOfCancelledTimeout(call.cancelledTimeout);
        if (call.cancelledRequest !== undefined) log.warn?.(`a request to ${call.cancelledRequest} was cancelled because its call ended, and may not have been sent: await it`);
        if (cancelled !== undefined) await cancelled;
      }
    },
  };
}
