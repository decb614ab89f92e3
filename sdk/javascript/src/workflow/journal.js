// The rows and the timer of a run. `docs/design/workflows.md` defines their format, which the CLI also reads.

import { publish } from "../feed.js";
import { scanOf } from "../scan.js";
import { scanPages, state, textOf } from "../state.js";
import * as timers from "../timers.js";
import * as signals from "./signals.js";

/** @typedef {import("./types.js").Stall} Stall */
/** @typedef {import("./types.js").StepStatus & { order?: number, rowCount?: number, earlierAttempts?: number, extended?: boolean }} StepRecord */
/** @typedef {{ stepIndex?: number, pending?: number[], completions?: number, skipUnreached?: boolean }} RunProgress */
/** @typedef {Omit<import("./types.js").RunSummary, "step" | "result" | "stall"> & RunProgress & { stall?: Stall & { at?: number } }} RunRecord */

/** The name of the timer, and the prefix of all rows. */
export const PREFIX = "$workflow";
export const TURN_METHOD = "$turn";
export const COMPENSATE_METHOD = "$compensate";

const RUN = `${PREFIX}/run`;
const INPUT = `${PREFIX}/input`;
const RESULT = `${PREFIX}/result`;
const STEPS = `${PREFIX}/step/`;
const OUTPUTS = `${PREFIX}/output/`;
const INDEX_DIGITS = 4;
/** A longer `pending` starts with the sleep or wait that is due first, so that a signal or a reply reads only that row. */
const UNORDERED_PENDING_MAX = 8;
/** The fields of a run's row that its status omits. Only older libraries write `hasStalled`. */
const PROGRESS_FIELDS = ["stepIndex", "pending", "completions", "hasStalled", "skipUnreached"];

/** @param {number} index */
const padded = (index) => String(index).padStart(INDEX_DIGITS, "0");

/** @param {{ status: string }} record A run or a step. */
export const isFinished = ({ status }) => status === "completed" || status === "failed" || status === "cancelled";

/** @param {StepRecord | undefined} step */
export const hasResult = (step) => step?.status === "completed" || step?.status === "failed";

/** @param {{ kind: StepRecord["kind"] }} step */
export const isWait = ({ kind }) => kind === "sleep" || kind === "wait";

/** @type {(run: RunRecord) => boolean} Returns whether a run has steps left. */
export const isActive = (run) => !isFinished(run) || run.compensating === true;

/** @type {(step: StepRecord) => boolean} Returns false for a row that only records a point in the code. */
export const hasStarted = ({ kind, attempts }) => kind !== "patch" && (kind !== "compensation" || attempts > 0);

/** @type {(step: StepRecord) => number} Returns the index of the first row that was created after a step had finished. */
export const firstIndexAfter = ({ index, rowCount }) => rowCount ?? index + 1;

/** @type {(step: StepRecord) => Stall | undefined} An older SDK retries a stalled step, and keeps the field. */
export const stallOf = (step) => (step.status === "retrying" && step.wakeAt === undefined ? step.stall : undefined);

/** @returns {RunRecord | undefined} */
export function readRun() {
  const run = state.getJson(RUN);
  // An older SDK has continued the run since.
  if (run?.stall !== undefined && run.stall.at !== run.updatedAt) delete run.stall;
  return run;
}

/** @returns {unknown[]} */
export const readInput = () => state.getJson(INPUT);

/** @param {Uint8Array} json */
export const writeInput = (json) => state.set(INPUT, json);

/** @param {Uint8Array} json */
export const writeResult = (json) => state.set(RESULT, json);

/** @type {(index: number) => string | undefined} Returns JSON. */
export const readOutput = (index) => state.getText(OUTPUTS + padded(index));

/** @type {(index: number, json: Uint8Array) => void} */
export const writeOutput = (index, json) => state.set(OUTPUTS + padded(index), json);

/** @type {(index: number) => StepRecord} */
export const readStep = (index) => ({ index, ...state.getJson(STEPS + padded(index)) });

/** @returns {StepRecord[]} The steps, whose indexes have no gaps. */
export function readSteps() {
  /** @type {StepRecord[]} */
  const steps = [];
  for (const page of scanPages(scanOf({ prefix: STEPS }))) {
    for (let position = 0, row; (row = page[position]); position++) steps.push({ index: steps.length, ...JSON.parse(textOf(row[1], "a step")) });
  }
  return steps;
}

export function countSteps() {
  const [last] = state.scan({ prefix: STEPS, reverse: true, limit: 1 });
  return last === undefined ? 0 : Number(last.keyText().slice(STEPS.length)) + 1;
}

/** @param {StepRecord} step */
export function writeStep({ index, ...row }) {
  state.setJson(STEPS + padded(index), row);
}

/**
 * Updates a step to a final status, and stores it. The caller must store the run.
 *
 * @param {RunRecord} run
 * @param {StepRecord} step
 * @param {"completed" | "failed" | "cancelled"} status
 * @param {number} rowCount The number of step rows.
 */
export function finishStep(run, step, status, rowCount) {
  delete step.wakeAt;
  delete step.stall;
  if (status === "completed") delete step.error;
  if (rowCount > step.index + 1) step.rowCount = rowCount;
  step.order = run.completions ?? 0;
  run.completions = step.order + 1;
  writeStep(Object.assign(step, { status, finishedAt: Date.now() }));
}

/**
 * Returns the status of a run without its list of steps.
 *
 * @param {RunRecord} run
 */
function summaryOf(run) {
  return {
    ...Object.fromEntries(Object.entries(run).filter(([field]) => !PROGRESS_FIELDS.includes(field))),
    ...(run.stepIndex !== undefined && { step: readStep(run.stepIndex) }),
    ...(run.status === "completed" && { result: state.getJson(RESULT) }),
  };
}

const readTimer = () => timers.all().find(({ name }) => name === PREFIX);

/**
 * Returns the unfinished steps at which the last turn stopped.
 *
 * @param {RunRecord} run
 */
function pendingSteps({ pending, stepIndex }) {
  if (stepIndex === undefined) return [];
  return (pending?.includes(stepIndex) ? pending : [stepIndex]).map(readStep).filter((step) => !isFinished(step));
}

/** @param {StepRecord} step */
const hasSignal = ({ kind, name }) => kind === "wait" && signals.oldest(name) !== undefined;

/**
 * Returns whether only its timer can continue a run.
 *
 * @param {RunRecord} run
 */
function needsTimer(run) {
  if (run.status !== "waiting" || run.stepIndex === undefined || run.stall !== undefined) return isActive(run);
  return pendingSteps(run).some((step) => step.wakeAt !== undefined || hasSignal(step));
}

/**
 * Sets the timer again if an operator has deleted it.
 *
 * @param {RunRecord} run
 */
export function restoreTimer(run) {
  if (readTimer() === undefined && needsTimer(run)) scheduleTurn(run, Date.now());
}

/** @param {RunRecord} run */
export function isStalled(run, timer = readTimer()) {
  return run.stall !== undefined || (timer === undefined ? needsTimer(run) : timer.dueAt === undefined && isActive(run));
}

/** @param {RunRecord} run */
export function statusOf(run) {
  const timer = readTimer();
  const isDeadLetter = timer !== undefined && timer.dueAt === undefined;
  return { ...summaryOf(run), steps: readSteps(), ...(isStalled(run, timer) && { stalled: true }), ...(isDeadLetter && { deadLetter: true }) };
}

/**
 * Stores a run, and publishes its status.
 *
 * @param {RunRecord} run
 */
export function writeRun(run) {
  run.updatedAt = Date.now();
  if (run.stall !== undefined) run.stall.at = run.updatedAt;
  state.setJson(RUN, run);
  publish("status", JSON.stringify(summaryOf(run)));
}

/**
 * @param {RunRecord | undefined} run
 * @param {number} time The time of the next turn, or Infinity if only a signal or a reply can cause one.
 */
export function scheduleTurn(run, time) {
  if (time === Infinity) timers.cancel(PREFIX);
  else timers.set(PREFIX, time > Date.now() ? { at: time } : { after: 0 }, run?.compensating ? COMPENSATE_METHOD : TURN_METHOD);
}

/**
 * Gives a run its final status, and schedules its compensations. A failed run keeps all that a resume needs.
 *
 * @param {RunRecord} run
 * @param {{ status: RunRecord["status"], error?: string }} end
 * @param {number} retention Milliseconds until the object is erased, or Infinity.
 */
export function finishRun(run, end, retention) {
  for (const field of ["stepIndex", "pending", "stall", "compensating"]) Reflect.deleteProperty(run, field);
  for (const step of readSteps().filter((one) => !isFinished(one))) {
    if (step.kind === "compensation" && end.status !== "completed") run.compensating = true;
    else if (end.status !== "failed") finishStep(run, step, "cancelled", 0);
  }
  if (end.status !== "failed") signals.clear();
  writeRun(Object.assign(run, end));
  scheduleTurn(run, Date.now() + (run.compensating ? 0 : retention));
}

/**
 * Returns false if the first step of a long `pending` shows that no sleep or wait is overdue.
 *
 * @param {RunRecord} run
 */
function mayHaveOverdueWait({ pending = [] }) {
  if (pending.length <= UNORDERED_PENDING_MAX) return true;
  const first = readStep(Number(pending[0]));
  return isWait(first) && (isFinished(first) || (first.wakeAt ?? Infinity) <= Date.now());
}

/**
 * Returns the value of a run's `pending`.
 *
 * @param {StepRecord[]} steps
 */
export function pendingIndexes(steps) {
  const indexes = steps.map(({ index }) => index);
  if (steps.length <= UNORDERED_PENDING_MAX) return indexes;
  let first;
  for (const step of steps) {
    if (isWait(step) && (first === undefined || (step.wakeAt ?? Infinity) < (first.wakeAt ?? Infinity))) first = step;
  }
  if (first !== undefined) indexes.unshift(...indexes.splice(steps.indexOf(first), 1));
  return indexes;
}

/**
 * Ends the sleeps and waits whose turn is overdue, so that a signal or a reply that arrives now comes after them. Returns
 * whether there were any.
 *
 * @param {RunRecord} run An unfinished run.
 */
export function expireWaits(run) {
  if (run.status === "sleeping" || !mayHaveOverdueWait(run)) return false;
  const [pending, now] = [pendingSteps(run), Date.now()];
  const overdue = pending.filter((step) => isWait(step) && (step.wakeAt ?? Infinity) <= now);
  if (overdue.length === 0 || pending.some(hasSignal)) return false;
  const rowCount = countSteps();
  for (const step of overdue.sort((one, other) => Number(one.wakeAt) - Number(other.wakeAt))) {
    finishStep(run, Object.assign(step, step.kind === "wait" && { timedOut: true }), "completed", rowCount);
  }
  writeRun(Object.assign(run, { status: "running" }));
  scheduleTurn(run, now);
  return true;
}
