// The rows and the timer of a run. `docs/design/workflows.md` defines their format, which the CLI also reads.

import { publish } from "../feed.js";
import { state } from "../state.js";
import * as timers from "../timers.js";
import { encode } from "../utf8.js";

/** @typedef {import("./types.js").StepStatus} StepRecord */
/** @typedef {Pick<import("./types.js").RunStatus, "id" | "status" | "startedAt" | "updatedAt" | "error"> & { stepIndex?: number }} RunRecord */

/** The name of the timer, and the prefix of all rows. */
export const PREFIX = "$workflow";
export const TURN_METHOD = "$turn";

const RUN = `${PREFIX}/run`;
const INPUT = `${PREFIX}/input`;
const RESULT = `${PREFIX}/result`;
const STEPS = `${PREFIX}/step/`;
const OUTPUTS = `${PREFIX}/output/`;
const SIGNALS = `${PREFIX}/signal/`;
const SIGNAL_COUNTS = `${PREFIX}/signals`;
const INDEX_DIGITS = 4;
const SIGNAL_DIGITS = 6;

/** @type {(number: number, digits?: number) => string} */
const padded = (number, digits = INDEX_DIGITS) => String(number).padStart(digits, "0");

/** @param {string | Uint8Array} prefix */
const rowsUnder = (prefix) => state.scan({ prefix });

/** @param {{ status: string }} record A run or a step. */
export const isFinished = ({ status }) => status === "completed" || status === "failed" || status === "cancelled";

/** @returns {RunRecord | undefined} */
export const readRun = () => state.getJson(RUN);

/** @returns {unknown[]} */
export const readInput = () => state.getJson(INPUT);

/** @param {Uint8Array} json */
export const writeInput = (json) => state.set(INPUT, json);

/** @param {Uint8Array} json */
export const writeResult = (json) => state.set(RESULT, json);

/** @type {(index: number) => unknown} */
export const readOutput = (index) => state.getJson(OUTPUTS + padded(index));

/** @type {(index: number, json: Uint8Array) => void} */
export const writeOutput = (index, json) => state.set(OUTPUTS + padded(index), json);

/** @type {(index: number) => StepRecord} */
const readStep = (index) => ({ index, ...state.getJson(STEPS + padded(index)) });

/** @returns {StepRecord[]} The steps, whose indexes have no gaps. */
export const readSteps = () => Array.from(rowsUnder(STEPS), (row, index) => ({ index, ...row.json() }));

/** @param {StepRecord} step */
export function writeStep({ index, ...row }) {
  state.setJson(STEPS + padded(index), row);
}

/**
 * Updates a step to a final status, and stores it.
 *
 * @param {StepRecord} step
 * @param {"completed" | "failed" | "cancelled"} status
 */
export function finishStep(step, status) {
  delete step.wakeAt;
  if (status === "completed") delete step.error;
  writeStep(Object.assign(step, { status, finishedAt: Date.now() }));
}

/**
 * Returns the status of a run without its list of steps.
 *
 * @param {RunRecord} run
 */
function summaryOf({ stepIndex, ...run }) {
  return {
    ...run,
    ...(stepIndex !== undefined && { step: readStep(stepIndex) }),
    ...(run.status === "completed" && { result: state.getJson(RESULT) }),
  };
}

const readTimer = () => timers.all().find(({ name }) => name === PREFIX);

/**
 * Returns whether only its timer can continue a run.
 *
 * @param {RunRecord} run
 */
function needsTimer(run) {
  if (run.status !== "waiting" || run.stepIndex === undefined) return !isFinished(run);
  const { name, wakeAt } = readStep(run.stepIndex);
  return wakeAt !== undefined || oldestSignal(name) !== undefined;
}

/**
 * Sets the timer again if an operator has deleted it.
 *
 * @param {RunRecord} run
 */
export function restoreTimer(run) {
  if (readTimer() === undefined && needsTimer(run)) scheduleTurn(Date.now());
}

/** @param {RunRecord} run */
export function statusOf(run) {
  const timer = readTimer();
  const isDeadLetter = timer !== undefined && timer.dueAt === undefined;
  const isStalled = timer === undefined ? needsTimer(run) : isDeadLetter && !isFinished(run);
  return { ...summaryOf(run), steps: readSteps(), ...(isStalled && { stalled: true }), ...(isDeadLetter && { deadLetter: true }) };
}

/**
 * Stores a run, and publishes its status.
 *
 * @param {RunRecord} run
 */
export function writeRun(run) {
  run.updatedAt = Date.now();
  state.setJson(RUN, run);
  publish("status", JSON.stringify(summaryOf(run)));
}

/** @param {number | undefined} time The time of the next turn, or undefined if only a signal can cause one. */
export function scheduleTurn(time) {
  if (time === undefined) timers.cancel(PREFIX);
  else timers.set(PREFIX, time > Date.now() ? { at: time } : { after: 0 }, TURN_METHOD);
}

/**
 * Ends a run, and removes everything that could resume it.
 *
 * @param {RunRecord} run
 * @param {{ status: "completed" | "failed" | "cancelled", error?: string }} end
 * @param {number | undefined} retention Milliseconds until the object is erased.
 */
export function finishRun(run, end, retention) {
  for (const step of readSteps()) if (!isFinished(step)) finishStep(step, "cancelled");
  for (const { key } of rowsUnder(SIGNALS)) state.delete(key);
  state.delete(SIGNAL_COUNTS);
  delete run.stepIndex;
  writeRun(Object.assign(run, end));
  scheduleTurn(retention === undefined ? undefined : Date.now() + retention);
}

/** @param {string} name */
function oldestSignal(name) {
  const prefix = `${SIGNALS}${name}/`;
  const keyBytes = encode(prefix).length + SIGNAL_DIGITS;
  // The prefix also matches longer names, such as "order/paid" for "order". Without those, one row is enough.
  for (const limit of [1, Infinity]) {
    for (const row of state.scan({ prefix, limit })) if (row.key.length === keyBytes) return row;
  }
  return undefined;
}

/**
 * Times out the current wait if its turn is overdue, so that it cannot take a signal that arrives now.
 *
 * @param {RunRecord} run
 */
export function expireWait(run) {
  if (run.status !== "waiting" || run.stepIndex === undefined) return;
  const step = readStep(run.stepIndex);
  if ((step.wakeAt ?? Infinity) > Date.now() || oldestSignal(step.name) !== undefined) return;
  finishStep(Object.assign(step, { timedOut: true }), "completed");
  writeRun(Object.assign(run, { status: "running" }));
  scheduleTurn(Date.now());
}

/** @returns {{ received: number, taken: number }} */
const readSignalCounts = () => state.getJson(SIGNAL_COUNTS) ?? { received: 0, taken: 0 };

export function countPendingSignals() {
  const { received, taken } = readSignalCounts();
  return received - taken;
}

/**
 * @param {string} name
 * @param {Uint8Array} json
 */
export function appendSignal(name, json) {
  const { received, taken } = readSignalCounts();
  state.set(`${SIGNALS}${name}/${padded(received, SIGNAL_DIGITS)}`, json);
  state.setJson(SIGNAL_COUNTS, { received: received + 1, taken });
}

/**
 * Removes the oldest signal of a name, and returns its JSON.
 *
 * @param {string} name
 * @returns {Uint8Array | undefined}
 */
export function takeSignal(name) {
  const oldest = oldestSignal(name);
  if (oldest === undefined) return undefined;
  const { received, taken } = readSignalCounts();
  state.delete(oldest.key);
  state.setJson(SIGNAL_COUNTS, { received, taken: taken + 1 });
  return oldest.value;
}
