// One execution of `run`. It matches steps with their rows, delivers stored results in their order, and writes nothing.

import { CallSeries, whenIdle } from "../call.js";
import { context } from "../context.js";
import { StepError } from "./errors.js";
import { hasResult } from "./journal.js";
import { STEPS_MAX } from "./limits.js";
import { PendingSteps } from "./pending-steps.js";
import { onRaceEnd } from "./races.js";
import { StoredSteps } from "./stored-steps.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */
/** @typedef {import("./journal.js").Stall} Stall */
/** @typedef {StepRecord["kind"]} Kind */

/**
 * A step as the code describes it.
 *
 * @typedef {object} StepDefinition
 * @property {Kind} kind
 * @property {string} name
 * @property {{ run(): unknown, policy: import("./options.js").RetryPolicy }} [body]
 * @property {number | undefined} [wakeAt] The end of a sleep or a timeout, if the step starts now.
 * @property {{ workload: string, key: string, method: string, json: string }} [call]
 */

/** @typedef {StepDefinition & { count: number, row: StepRecord | undefined, frame: import("../context.js").Frame }} StepRequest */

const METHODS = { do: "do", sleep: "sleep", wait: "waitFor", call: "call", compensation: "compensate", patch: "patched" };

/** @param {{ kind: Kind, name: string }} step */
export const labelOf = ({ kind, name }) => `step.${METHODS[kind]}("${name}")`;

/** Stops the caller without an exception, so that no `catch` or `finally` block runs. */
export const never = () => new Promise(() => {});

/** @param {StepRecord} row */
function mustBeReached(row) {
  if (row.skipped || row.status === "cancelled") return false;
  if (row.kind === "do" || row.kind === "call") return true;
  return row.kind === "compensation" ? !hasResult(row) : row.kind === "wait" && hasResult(row);
}

export class Replay {
  series = new CallSeries();
  pending = new PendingSteps();
  /** @type {Set<StepRequest>} The steps whose promises the code has not used. */
  unawaited = new Set();
  /** @type {StepRequest[]} */
  compensations = [];
  /** @type {StepRequest[]} The compensations and patches that have no row yet. */
  markers = [];
  /** @type {StepRecord[]} The rows that are marked as skipped, but were reached after all. */
  reachedAgain = [];
  /** @type {{ result: unknown } | { error: unknown } | undefined} */
  end;
  /** @type {Stall | undefined} */
  stall;
  /** @type {import("./attempt.js").Attempt | undefined} */
  attempt;
  /** Runs when the code starts a step, ends or stalls. */
  onChange = () => {};
  #stepCount;
  #isRepeated;
  /** @type {Map<string, number>} The number of steps of each name that the code has reached. */
  #counts = new Map();
  /** @type {Map<string, boolean>} */
  #patches = new Map();
  /** @type {Set<StepRequest>} The waits that have lost a race, and that no code has awaited since. Their signals would be lost. */
  #unread = new Set();

  /** @param {StoredSteps} [kept] The steps of an earlier replay on this instance. */
  constructor(kept) {
    const stored = (this.stored = kept ?? new StoredSteps());
    this.#isRepeated = kept !== undefined;
    this.rows = stored.rows;
    /** The rows that the journal check requires, and that the code has not reached. */
    this.unreached = new Set(stored.rows.filter(mustBeReached));
    this.#stepCount = stored.rows.length;
  }

  /** @param {() => unknown} run */
  start(run) {
    const finish = (/** @type {Replay["end"]} */ end) => {
      this.end = end;
      this.onChange();
    };
    new Promise((resolve) => resolve(run())).then((result) => finish({ result }), (error) => finish({ error }));
  }

  /** Runs the code until it has ended, has stalled, or awaits only unfinished steps. */
  async catchUp() {
    for (;;) {
      await whenIdle();
      if (this.stall !== undefined || this.end !== undefined) return;
      const next = this.pending.firstFinished();
      if (next !== undefined) this.#deliver(next);
      else if (this.pending.size === 0) await new Promise((resolve) => (this.onChange = () => resolve(undefined)));
      else return;
    }
  }

  /**
   * Stalls the run, whatever the code does next.
   *
   * @param {string} message
   * @param {Stall["code"]} code
   */
  stop(message, code = "mistake") {
    this.stall ??= { code, message };
    this.onChange();
  }

  /**
   * Returns the running step, or throws outside of a body.
   *
   * @param {string} subject
   */
  expectBody(subject) {
    if (this.attempt?.isOpen) return this.attempt.step;
    const message = `${subject} can be used only inside the body of step.do, because the rest of run is replayed in every turn: move this code into a step, and await it there`;
    // A body that has timed out may still be running.
    if (!context.current.isInStep) this.stop(message);
    throw new Error(message);
  }

  /**
   * Returns the row of the next step with this name, if it has completed.
   *
   * @param {Kind} kind
   * @param {unknown} name
   */
  #completed(kind, name) {
    if (typeof name !== "string" || this.stall !== undefined || this.attempt?.isOpen || context.current.isInStep) return undefined;
    const row = this.stored.find(name, this.#counts.get(name) ?? 0);
    return row?.kind === kind && row.status === "completed" && !row.skipped ? row : undefined;
  }

  /** @param {StepRecord} row */
  #overlaps(row) {
    return row.rowCount !== undefined || this.pending.size > 0 || (row.kind === "wait" && this.#unread.size > 0);
  }

  /**
   * Returns a completed step's result. Most steps overlap no other, and need no wait for idleness.
   *
   * @param {StepRecord} row
   */
  #pass(row) {
    const { kind, name, count } = row;
    this.#counts.set(name, count + 1);
    this.unreached.delete(row);
    return this.#overlaps(row) ? this.pending.add({ kind, name, count, row, frame: context.current }) : Promise.resolve(this.stored.output(row));
  }

  /**
   * Returns a completed step's result if an earlier replay on this instance has checked it. The caller must start any other step.
   *
   * @param {"do" | "call"} kind
   * @param {unknown} name
   */
  passed(kind, name) {
    const row = this.#isRepeated ? this.#completed(kind, name) : undefined;
    return row && this.#pass(row);
  }

  /**
   * Starts a step. The promise settles when its result is delivered.
   *
   * @param {StepDefinition} definition
   */
  step(definition) {
    const row = this.#completed(definition.kind, definition.name);
    if (row !== undefined && !this.#overlaps(row)) return this.#pass(row);
    const request = this.#match(definition);
    if (request === undefined) return never();
    const promise = this.pending.add(request);
    let readers = 0;
    if (request.kind === "wait") onRaceEnd(promise, () => --readers === 0 && this.pending.has(request) && this.#unread.add(request));
    this.unawaited.add(request);
    this.onChange();
    const then = (/** @type {[]} */ ...callbacks) => {
      this.unawaited.delete(request);
      this.#unread.delete(request);
      readers++;
      return Promise.prototype.then.apply(promise, callbacks);
    };
    // `await` calls `then` only if the constructor is not Promise.
    return Object.assign(promise, { constructor: undefined, then });
  }

  /**
   * Takes over the row of a call that a reply has finished. Returns false if the code does not await it.
   *
   * @param {StepRecord} stored
   */
  finishCall(stored) {
    const row = this.pending.call(stored.index)?.row;
    if (row === undefined) return false;
    delete row.wakeAt;
    Object.assign(row, stored);
    return true;
  }

  /** @param {StepDefinition} definition */
  compensate(definition) {
    const request = this.#match(definition);
    if (request === undefined) return;
    this.compensations.push(request);
    if (request.row === undefined) this.markers.push(request);
  }

  /** @param {string} id */
  patched(id) {
    const name = `$patch:${id}`;
    if (!this.#patches.has(id)) {
      const isPatched = this.stored.find(name, 0) !== undefined || this.unreached.size === 0;
      const request = isPatched ? this.#match({ kind: "patch", name }) : undefined;
      if (request !== undefined && request.row === undefined) this.markers.push(request);
      this.#patches.set(id, isPatched);
    }
    return this.#patches.get(id);
  }

  /**
   * Finds the row of a step, if it has one. Returns undefined if the step cannot start.
   *
   * @param {StepDefinition} definition
   * @returns {StepRequest | undefined}
   */
  #match(definition) {
    const { kind, name } = definition;
    if (this.attempt?.isOpen) this.stop(`${labelOf(definition)} started while the body of ${labelOf(this.attempt.step)} was running: steps cannot be nested. A body can send a message with this.send`);
    if (this.stall !== undefined || context.current.isInStep) return undefined;
    const count = this.#counts.get(name) ?? 0;
    this.#counts.set(name, count + 1);
    const row = this.stored.find(name, count);
    if (row !== undefined && row.kind !== kind) {
      this.stop(`the journal has ${labelOf(row)} where this version calls ${labelOf(definition)}: give the step a new name, or deploy the version that ran it`, "diverged");
    } else if (row === undefined && ++this.#stepCount > STEPS_MAX) {
      this.stop(`${labelOf(definition)} exceeds the limit of ${STEPS_MAX} steps in a run: do more work in each step, or continue in a run with another key`);
    } else if (kind === "wait" && (this.pending.hasWaitFor(name) || [...this.#unread].some((other) => other.name === name))) {
      this.stop(`two steps wait for the signal "${name}". Wait in a loop, or use other names. A wait that loses a race still takes the next signal: keep its promise, or use its timeout option`);
    } else {
      if (row !== undefined) this.unreached.delete(row);
      if (row?.skipped) this.reachedAgain.push(row);
      return Object.assign(definition, { count, row, frame: context.current });
    }
    return undefined;
  }

  /** @param {StepRequest} request */
  #deliver(request) {
    const promise = this.pending.take(request);
    const row = /** @type {StepRecord} */ (request.row);
    if (row.timedOut) this.#unread.delete(request);
    if (row.status === "completed") promise.resolve(this.stored.output(row));
    else promise.reject(new StepError(row));
  }
}
