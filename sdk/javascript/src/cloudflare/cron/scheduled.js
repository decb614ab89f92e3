// Runs a Worker's `scheduled` handler.

import { currentCall, whenIdle } from "../../call.js";
import { report } from "../../mistake.js";
import { Request } from "../../web/request.js";
import { env, exports } from "../bindings.js";
import { RequestScope } from "../request-scope.js";
import { unsupportedFunction } from "../unsupported.js";

class ScheduledController {
  type = "scheduled";

  /**
   * @param {string} cron
   * @param {number} scheduledTime
   */
  constructor(cron, scheduledTime) {
    this.cron = cron;
    this.scheduledTime = scheduledTime;
  }

  noRetry() {
    // No run is retried.
  }
}

/**
 * Returns a function that runs the handler and its `waitUntil` tasks. It logs their errors, and returns them.
 *
 * @param {any} worker An object with a `scheduled` method, or a subclass of `WorkerEntrypoint`.
 * @returns {(run: import("./due.js").Run) => Promise<unknown[]>}
 */
export function scheduledHandlerOf(worker) {
  const isClass = typeof worker === "function" && typeof worker.prototype?.scheduled === "function";
  if (!isClass && typeof worker?.scheduled !== "function") {
    throw new TypeError("the Wrangler file has triggers.crons, but the Worker's default export has no scheduled handler");
  }

  return async ({ cron, scheduledTime }) => {
    /** @type {Promise<unknown>[]} */
    const tasks = [];
    /** @type {unknown[]} */
    const errors = [];
    /** @param {unknown} error */
    function noteError(error) {
      report(`the cron "${cron}" failed`, error);
      errors.push(error);
    }
    /** @param {unknown} task */
    const waitUntil = (task) => void tasks.push(Promise.resolve(task).catch(noteError));
    // As on workerd, work that is neither awaited nor passed to `waitUntil` is cancelled.
    /** @type {import("../../call.js").Call} */ (currentCall()).isStrict = false;
    // The placeholder is not an upgrade, so the handler cannot forward a socket.
    const scope = new RequestScope(new Request("http://localhost/"), waitUntil);
    const controller = new ScheduledController(cron, scheduledTime);
    const ctx = { waitUntil, passThroughOnException() {}, exports, props: {}, abort: unsupportedFunction("ctx.abort") };
    try {
      await (isClass ? new worker(ctx, env).scheduled(controller) : worker.scheduled(controller, env, ctx));
    } catch (error) {
      noteError(error);
    }
    scope.noteResponse();
    // A pending continuation may still add a task.
    for (await whenIdle(); tasks.length > 0; await whenIdle()) await Promise.all(tasks.splice(0));
    return errors;
  };
}
