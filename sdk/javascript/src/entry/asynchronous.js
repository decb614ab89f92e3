// The export `async-handler`, for a shard handler that may await.

import { beginCall, runHousekeeping } from "../call.js";
import { fail } from "../fail.js";
import { log } from "../log.js";

/** @import { Call } from "../call.js" */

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

/**
 * Returns a call's reply once its unawaited work is complete.
 *
 * @param {Call} call
 * @param {unknown} reply
 * @returns {unknown}
 */
function succeed(call, reply) {
  const work = call.finish();
  if (work !== undefined) return call.until(work).catch(fail).then(() => succeed(call, reply), (error) => abandon(call, error));
  if (call.hasFatalError) return abandon(call, undefined);
  // The node drops an instance that returns with an operation in flight.
  const cancelled = call.end();
  if (call.cancelledTimeout !== undefined && !hasWarned) warnOfCancelledTimeout(call.cancelledTimeout);
  return cancelled === undefined ? reply : cancelled.then(() => reply);
}

/**
 * @param {Call} call
 * @param {unknown} error
 */
async function abandon(call, error) {
  await call.end();
  throw call.hasFatalError ? EXCEPTION : error;
}

/** @param {{ handle(request: unknown): unknown }} handler */
export function asynchronous(handler) {
  /** @param {unknown} request */
  function run(request) {
    const call = beginCall();
    let reply;
    try {
      reply = handler.handle(request);
    } catch (error) {
      return abandon(call, error);
    }
    if (!(reply instanceof Promise)) return succeed(call, reply);
    return call.until(reply).then((value) => succeed(call, value), (error) => abandon(call, error));
  }
  return { handle: (/** @type {unknown} */ request) => runHousekeeping()?.then(() => run(request)) ?? run(request) };
}
