// The export `async-handler`, for a shard handler that may await.

import { beginCall } from "../call.js";

/** @param {{ handle(request: unknown): unknown }} handler */
export function asynchronous(handler) {
  return {
    /** @param {unknown} request */
    async handle(request) {
      const call = beginCall();
      try {
        const reply = handler.handle(request);
        return reply instanceof Promise ? await call.until(reply) : reply;
      } finally {
        // The node drops an instance that returns with an operation in flight.
        const cancelled = call.end();
        if (cancelled !== undefined) await cancelled;
      }
    },
  };
}
