// Makes a stalled or failed run continue.

import { Conflict } from "../failure.js";
import { place } from "../place.js";
import { failureOf } from "./errors.js";
import * as journal from "./journal.js";

/** @typedef {import("./journal.js").RunRecord} RunRecord */
/** @typedef {import("./journal.js").StepRecord} StepRecord */

/**
 * Makes a step start again, with all of its retries.
 *
 * @param {StepRecord} step
 */
function reset(step) {
  for (const field of ["stall", "code", "cause", "order", "rowCount", "finishedAt", "wakeAt", "deferrals"]) Reflect.deleteProperty(step, field);
  const status = journal.hasStarted(step) ? "retrying" : "waiting";
  journal.writeStep(Object.assign(step, { status, earlierAttempts: step.attempts }));
}

/**
 * Undoes the end of a failed run.
 *
 * @param {RunRecord} run
 * @param {StepRecord[]} steps
 */
function reopen(run, steps) {
  const started = steps.filter(journal.hasStarted);
  const compensation = started.find(({ kind }) => kind === "compensation");
  if (compensation !== undefined) throw new Conflict(`the run cannot be resumed, because the compensation "${compensation.name}" has started: start a new run`);
  const successorOf = (/** @type {StepRecord} */ step) => started.find(({ index }) => index >= journal.firstIndexAfter(step));
  const failed = steps.filter(({ status }) => status === "failed");
  const cause = failed.filter(({ name }) => run.error?.includes(failureOf(name))).at(-1);
  const successor = cause && successorOf(cause);
  if (successor) throw new Conflict(`the run cannot be resumed, because step "${successor.name}" started after step "${cause.name}" had failed: start a new run`);
  // An older SDK cancelled the unfinished steps of a failed run.
  steps.filter((step) => step.status === "cancelled" || (step.status === "failed" && !successorOf(step))).forEach(reset);
  run.status = "running";
  delete run.error;
  delete run.compensating;
}

/** @type {(run: RunRecord) => boolean} Such a run may wait for the wrong signal, or have steps that this version lacks. */
const waitsOnOtherVersion = (run) => (run.status === "waiting" || run.status === "sleeping") && run.version !== place().version;

/**
 * Returns false if the run needs no resume.
 *
 * @param {RunRecord} run
 * @param {boolean} skipUnreached
 */
export function resume(run, skipUnreached) {
  const [steps, isStalled] = [journal.readSteps(), journal.isStalled(run)];
  const hasCompensated = steps.some((step) => step.kind === "compensation" && journal.hasStarted(step));
  if (run.status === "failed" && !(isStalled && (hasCompensated || skipUnreached))) reopen(run, steps);
  else if (!isStalled && !waitsOnOtherVersion(run)) return false;
  for (const step of steps) {
    if (journal.stallOf(step) !== undefined) reset(step);
    // The message of a call that has timed out may still run, so it is not sent again. The next turn restarts the timeout.
    if (step.kind === "call" && (step.wakeAt ?? Infinity) <= Date.now()) {
      delete step.wakeAt;
      journal.writeStep(step);
    }
  }
  delete run.stall;
  journal.writeRun(Object.assign(run, skipUnreached && { skipUnreached }));
  journal.scheduleTurn(run, Date.now());
  return true;
}
