// The caller's side of `step.call`.

/// <reference lib="es2024.string" />

import { CALL_METHOD } from "../class/step-call.js";
import { sendTo } from "../messages.js";
import { stallStep } from "./attempt.js";
import { causeOf, errorText } from "./errors.js";
import * as journal from "./journal.js";
import { encodeValue } from "./limits.js";

/** @typedef {import("./journal.js").RunRecord} RunRecord */
/** @typedef {import("./journal.js").StepRecord} StepRecord */

/** @type {(run: RunRecord, step: StepRecord) => string} Identifies one message, and comes back with its reply. */
const ticketOf = (run, step) => `${run.id}:${step.index}:${step.attempts}`;

/**
 * Sends a step's message, and stores its row.
 *
 * @param {RunRecord} run
 * @param {StepRecord} step
 * @param {NonNullable<import("./replay.js").StepDefinition["call"]>} call
 */
export function sendCall(run, step, { workload, key, method, json }) {
  Object.assign(step, { attempts: step.attempts + 1, target: { workload, key: key.toWellFormed() } });
  try {
    sendTo(workload, key, CALL_METHOD, `[${JSON.stringify(ticketOf(run, step))},${JSON.stringify(method)},${json}]`);
  } catch (error) {
    return stallStep(step, { code: "host", message: `step "${step.name}" cannot be sent: ${errorText(error)}` });
  }
  journal.writeStep(step);
}

/**
 * Finishes the step that a reply is for. Returns nothing if no step expects it from this sender.
 *
 * @param {RunRecord} run
 * @param {{ workload: string, key: string } | undefined} sender
 * @param {unknown} ticket
 * @param {{ result?: unknown, error?: { code: string, name: string, message: string } }} outcome
 */
export function receiveReply(run, sender, ticket, { result, error }) {
  const step = journal.readStep(Number(String(ticket).split(":").at(-2)));
  if (step.status !== "waiting" || ticketOf(run, step) !== ticket) return undefined;
  if (step.target === undefined || step.target.workload !== sender?.workload || step.target.key !== sender.key) return undefined;
  const isRunning = !journal.isFinished(run);
  const isOnlyChange = isRunning && !journal.expireWaits(run);
  if (result !== undefined) journal.writeOutput(step.index, encodeValue(result, "the reply"));
  if (error !== undefined) Object.assign(step, { error: errorText(`${error.name}: ${error.message}`), code: error.code, cause: causeOf(error) });
  journal.finishStep(run, step, error === undefined ? "completed" : "failed", journal.countSteps());
  if (isRunning) {
    run.status = "running";
    journal.scheduleTurn(run, Date.now());
  }
  journal.writeRun(run);
  return { step, isOnlyChange };
}
