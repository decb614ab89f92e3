// One turn of a run: advances the steps that `run` awaits, executes at most one body, and schedules the next turn.

/// <reference lib="es2023.array" />

import { Failed, Failure } from "../failure.js";
import { log } from "../log.js";
import { place } from "../place.js";
import { pendingTimeouts } from "../web/timeouts.js";
import { Attempt, stallStep } from "./attempt.js";
import { sendCall } from "./calls.js";
import { StepError, errorText, isRejection, logFailure } from "./errors.js";
import * as journal from "./journal.js";
import { REPLAYED_STEPS_MAX, SIGNAL_GRACE_MS, STARTS_PER_TURN_MAX, WAITS_PER_TURN_MAX, encodeValue } from "./limits.js";
import { labelOf } from "./replay.js";
import * as signals from "./signals.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */
/** @typedef {import("./journal.js").Stall} Stall */
/** @typedef {import("./replay.js").StepRequest} StepRequest */
/** @typedef {StepRequest & { row: StepRecord }} StartedStep */
/** @typedef {{ pending: StepRequest[], until: number }} Suspension */
/** @typedef {Suspension | { stall: Stall } | { result: Uint8Array | undefined } | { error: unknown } | { isCompensated: true }} Outcome */

const AWAIT_ADVICE = "await every step, and combine steps with Promise.all or Promise.race";

/** @type {(code: Stall["code"], message: string) => { stall: Stall }} */
const stall = (code, message) => ({ stall: { code, message } });

/** @type {(step: StepRequest) => boolean} A resume sets a step without a body to `retrying` too. */
const needsStart = ({ row, body }) => row === undefined || (body === undefined && row.status === "retrying");

export class Turn {
  #session;
  #run;
  #replay;
  #call;
  #skipsUnreached;
  /** True once the turn has written something that a discard or a rejection would lose. */
  #hasWritten = false;
  /** The numbers of steps that this turn has started, and of sleeps and waits that it has completed. */
  #starts = 0;
  #waits = 0;
  /** @type {string[] | undefined} The names of the pending signals, once the turn has had several waits. */
  #signalNames;

  /**
   * @param {import("../class/session.js").Session} session
   * @param {import("./journal.js").RunRecord} run An active run.
   * @param {import("./replay.js").Replay} replay
   */
  constructor(session, run, replay) {
    this.#session = session;
    this.#run = run;
    this.#replay = replay;
    this.#skipsUnreached = run.skipUnreached === true;
    delete run.skipUnreached;
    this.#call = replay.series.join();
    this.#call.guard = (subject) => replay.expectBody(subject);
    session.guard = () => replay.expectBody("the object's state, timers, messages, queries, events and sockets");
  }

  /**
   * Returns the reason if the run has failed or stalled.
   *
   * @param {number} retention
   */
  async execute(retention) {
    let outcome;
    while (outcome === undefined) {
      await this.#replay.catchUp();
      outcome = await (this.#run.compensating ? this.#compensate() : this.#advance());
    }
    this.#session.guard = undefined;
    const isSuspended = "until" in outcome;
    this.#session.isStale ||= !isSuspended;
    this.#session.storedSteps = isSuspended ? this.#replay.stored : undefined;
    this.#session.current().wantsPromotion = isSuspended && this.#replay.rows.length > REPLAYED_STEPS_MAX;
    return this.#store(outcome, retention);
  }

  /** @returns {Outcome | undefined | Promise<Outcome | undefined>} Undefined if a step has changed, and the turn continues. */
  #advance() {
    const replay = this.#replay;
    if (replay.stall !== undefined) return { stall: replay.stall };
    // A mistake with a value that escaped from a body does not recur in a replay.
    if (this.#run.stall?.code === "mistake" && this.#run.version === place().version) return { stall: this.#run.stall };
    if (replay.end !== undefined) return "error" in replay.end ? this.#endWithError(replay.end.error) : this.#endWithResult(replay.end.result);
    const pending = replay.pending.active(STARTS_PER_TURN_MAX + 1);
    const problem = this.#findMissingAwait() ?? this.#findStalledStep(pending) ?? this.#checkJournal();
    if (problem !== undefined) return problem;

    this.#storeMarkers();
    const unstarted = pending.filter(needsStart);
    for (const step of unstarted) {
      if (this.#starts++ === STARTS_PER_TURN_MAX) return { pending, until: 0 };
      this.#start(step);
    }
    const started = /** @type {StartedStep[]} */ (pending);
    if (this.#completeWait(started)) return ++this.#waits === WAITS_PER_TURN_MAX ? { pending, until: 0 } : undefined;
    return this.#findStalledStep(started) ?? this.#checkCalls(started) ?? this.#advanceBodies(started);
  }

  /** @returns {Outcome | undefined | Promise<Outcome | undefined>} */
  #compensate() {
    const replay = this.#replay;
    const registered = new Set(replay.compensations.map(({ row }) => row));
    const lost = replay.rows.find((row) => row.kind === "compensation" && !journal.isFinished(row) && !registered.has(row));
    // A compensation may read variables that only the whole replay assigns.
    const [unreached] = replay.unreached;
    const bug = (lost ?? unreached) && this.#findNewError();
    if (bug) return bug;
    if (lost) return stall("diverged", `${labelOf(lost)} is due, but this version does not register it. Deploy one that does, if need be with an empty body`);
    const divergence = this.#checkJournal();
    if (divergence !== undefined) return divergence;
    const next = replay.compensations.filter(({ row }) => row !== undefined && !journal.isFinished(row)).slice(-1);
    if (next.length === 0) return { isCompensated: true };
    return this.#findStalledStep(next) ?? this.#advanceBodies(/** @type {StartedStep[]} */ (next));
  }

  /** Returns a stall if the replay of a finished run has hit another problem than the one that ended the run. */
  #findNewError() {
    const { end, stall: found } = this.#replay;
    if (found !== undefined) return { stall: found };
    return end && "error" in end && errorText(end.error) !== this.#run.error && stall("bug", `run threw ${errorText(end.error)}`);
  }

  /**
   * @param {unknown} error Thrown by `run`.
   * @returns {Outcome}
   */
  #endWithError(error) {
    if (!(error instanceof Failure || error instanceof StepError)) {
      if (this.#run.stall === undefined) logFailure(`a turn of ${JSON.stringify(this.#session.key)}`, error);
      return stall("bug", `run threw ${errorText(error)}`);
    }
    return this.#checkJournal() ?? { error };
  }

  /**
   * @param {unknown} result
   * @returns {Outcome}
   */
  #endWithResult(result) {
    const pending = this.#replay.pending.all();
    const [forgotten] = [...this.#replay.unawaited, ...pending.filter(needsStart)];
    if (forgotten !== undefined) return stall("mistake", `run returned without awaiting ${labelOf(forgotten)}: ${AWAIT_ADVICE}`);
    let json;
    try {
      if (result !== undefined) json = encodeValue(result, "the result of run");
    } catch (error) {
      return stall("mistake", errorText(error));
    }
    const unfinished = pending.find(({ body }) => body !== undefined);
    if (unfinished !== undefined) this.#warn(`returned before ${labelOf(unfinished)} had finished, which is cancelled`);
    return this.#checkJournal() ?? { result: json };
  }

  /** Stalls if the code awaits a step while it ignores an earlier one, such as the wait for an approval. */
  #findMissingAwait() {
    const { unawaited } = this.#replay;
    if (unawaited.size === 0) return undefined;
    const pending = this.#replay.pending.all();
    const ignored = pending.find((step) => unawaited.has(step));
    const later = ignored && pending.slice(pending.indexOf(ignored)).find((step) => !unawaited.has(step));
    return later && stall("mistake", `${labelOf(later)} started without awaiting ${labelOf(ignored)}: ${AWAIT_ADVICE}`);
  }

  /** @param {StepRequest[]} pending */
  #findStalledStep(pending) {
    const found = pending.map(({ row }) => row && journal.stallOf(row)).find(Boolean);
    return found && { stall: found };
  }

  /** Returns a stall if replay has not reached a stored step, unless an operator has chosen to skip such steps. */
  #checkJournal() {
    const { unreached } = this.#replay;
    const [first] = unreached;
    if (first === undefined) return undefined;
    if (!this.#skipsUnreached) return this.#divergence(first);
    this.#warn(`continues without reaching ${unreached.size} stored step(s), such as ${labelOf(first)}`);
    for (const row of unreached) this.#write(Object.assign(row, { skipped: true }));
    unreached.clear();
    return undefined;
  }

  /** @param {StepRecord} missing */
  #divergence(missing) {
    const advice = "Deploy the version that ran it, guard the change with step.patched, or resume the run with --skip-unreached";
    const { end } = this.#replay;
    const cause = end && "error" in end ? `, because run threw ${errorText(end.error)}` : "";
    return stall("diverged", `the journal has ${labelOf(missing)}, but this version does not reach it${cause}. ${advice}`);
  }

  /**
   * @param {StepRequest} step
   * @returns {StepRecord}
   */
  #rowOf(step) {
    const { name, count, kind } = step;
    const { stored } = this.#replay;
    if (step.row === undefined) stored.add((step.row = { index: stored.rows.length, name, count, kind, status: "waiting", attempts: 0, startedAt: Date.now() }));
    return step.row;
  }

  #storeMarkers() {
    for (const marker of this.#replay.markers.splice(0)) {
      if (marker.kind === "patch") this.#finish(this.#rowOf(marker), "completed");
      else this.#write(this.#rowOf(marker));
    }
  }

  /** @param {StepRequest} step */
  #start(step) {
    const [row, { kind, wakeAt }] = [this.#rowOf(step), step];
    if (step.body !== undefined) return this.#startAttempt(row);
    Object.assign(row, { status: kind === "sleep" ? "sleeping" : "waiting" }, wakeAt !== undefined && { wakeAt });
    this.#write(row);
    if (step.call !== undefined) sendCall(this.#run, row, step.call);
  }

  /** @param {StepRecord} row */
  #startAttempt(row) {
    delete row.wakeAt;
    delete row.stall;
    if (row.kind === "compensation" && row.attempts === 0) row.startedAt = Date.now();
    this.#write(Object.assign(row, { status: "running", attempts: row.attempts + 1 }));
  }

  /**
   * Completes the wait with the oldest signal, or else the sleep or wait that was due first. Returns whether there was one.
   *
   * @param {StartedStep[]} pending
   */
  #completeWait(pending) {
    let signalled, due;
    for (const { row } of [...pending.filter(({ row }) => journal.isWait(row)), ...this.#signalledWait()]) {
      const signal = row.kind === "wait" ? signals.oldest(row.name) : undefined;
      if (signal !== undefined && signal.number < (signalled?.signal.number ?? Infinity)) signalled = { row, signal };
      if ((row.wakeAt ?? Infinity) < (due?.wakeAt ?? Date.now() + 1)) due = row;
    }
    const row = signalled?.row ?? due;
    if (row === undefined) return false;
    if (signalled !== undefined) journal.writeOutput(row.index, signals.take(signalled.signal));
    else if (row.kind === "wait") row.timedOut = true;
    this.#finish(row, "completed");
    return true;
  }

  /** Returns the wait with the oldest signal, in case it is not active. The caller must complete it. */
  #signalledWait() {
    const { pending } = this.#replay;
    if (pending.hasSeveralWaits) this.#signalNames ??= signals.names();
    const names = this.#signalNames ?? [];
    const index = names.findIndex((name) => pending.hasWaitFor(name));
    return index < 0 ? [] : /** @type {StartedStep[]} */ (names.splice(index, 1).map((name) => pending.waitFor(name)));
  }

  /**
   * Stalls if a call has timed out, because its outcome is unknown.
   *
   * @param {StartedStep[]} pending
   */
  #checkCalls(pending) {
    for (const { row, wakeAt } of pending.filter(({ kind }) => kind === "call")) {
      if (row.wakeAt === undefined && wakeAt !== undefined) this.#write(Object.assign(row, { wakeAt }));
      if ((row.wakeAt ?? Infinity) > Date.now()) continue;
      return stall("timeout", `${labelOf(row)} has no reply yet: see \`shardloom messages ${row.target?.workload}\`, also with --dead-letters. A late reply continues the run`);
    }
    return undefined;
  }

  /**
   * Runs a body, or prepares the next one, or suspends the run until a step is due.
   *
   * @param {StartedStep[]} pending
   * @returns {Promise<Outcome | undefined>}
   */
  async #advanceBodies(pending) {
    const bodies = pending.filter(({ body }) => body !== undefined);
    const running = bodies.find(({ row }) => row.status === "running");
    if (running !== undefined) return this.#hasWritten ? { pending, until: 0 } : this.#runBody(running);
    const retries = this.#run.compensating ? [] : this.#replay.pending.due("retry");
    for (const step of new Set([...bodies, ...retries])) if ((step.row?.wakeAt ?? 0) <= Date.now()) this.#startAttempt(this.#rowOf(step));
    if (bodies.length === 0 && pendingTimeouts(this.#call).some((timeout) => !timeout.isInStep)) {
      return stall("mistake", `a setTimeout in run cannot fire during ${pending.map(labelOf)[0]}, because the run leaves memory: use step.sleep, or the timeout option of a step`);
    }
    return { pending, until: Math.min(...pending.map(({ row }) => (row.status === "running" ? 0 : (row.wakeAt ?? Infinity)))) };
  }

  /** @param {StartedStep} step */
  async #runBody(step) {
    const replay = this.#replay;
    const attempt = (replay.attempt = new Attempt(this.#session, step));
    let isInterrupted = false;
    const interruption = new Promise((resolve) => {
      replay.onChange = () => {
        isInterrupted ||= attempt.isOpen;
        attempt.abandon();
        if (isInterrupted) resolve(undefined);
      };
    });
    const status = await Promise.race([interruption, attempt.run()]);
    this.#hasWritten = true;
    if (status !== undefined) this.#finish(step.row, status);
    this.#extendWaits();
    if (!isInterrupted) return undefined;
    if (replay.end !== undefined && "result" in replay.end) replay.stop(`run returned without awaiting ${labelOf(step)}: ${AWAIT_ADVICE}`);
    // Otherwise the next turn would run the body again, only to find the same mistake.
    if (replay.stall !== undefined) stallStep(step.row, replay.stall);
    return undefined;
  }

  /** Delays the timeouts that have passed during a body, because a timely signal may be queued behind this turn. */
  #extendWaits() {
    for (const { row } of this.#replay.pending.due("wait")) {
      if (row === undefined || row.extended) continue;
      this.#write(Object.assign(row, { wakeAt: Date.now() + SIGNAL_GRACE_MS, extended: true }));
    }
  }

  /** @param {StepRecord} row */
  #write(row) {
    this.#hasWritten = true;
    journal.writeStep(row);
  }

  /**
   * @param {StepRecord} row
   * @param {"completed" | "failed" | "cancelled"} status
   */
  #finish(row, status) {
    this.#hasWritten = true;
    journal.finishStep(this.#run, row, status, this.#replay.rows.length);
  }

  /** @param {string} text */
  #warn(text) {
    log.warn?.(`the run of ${JSON.stringify(this.#session.key)} ${text}`, "workflow");
  }

  /**
   * @param {Outcome} outcome
   * @param {number} retention
   */
  #store(outcome, retention) {
    const run = this.#run;
    for (const row of this.#replay.reachedAgain.splice(0)) {
      delete row.skipped;
      this.#write(row);
    }
    // A failure, or the cancellation of a stalled run, must find the last compensations.
    if (!run.compensating && this.#replay.unreached.size === 0) this.#storeMarkers();
    if ("stall" in outcome) return this.#storeStall(outcome.stall);
    if (!run.compensating) run.version = place().version;
    if ("until" in outcome) return void this.#suspend(outcome);
    if ("isCompensated" in outcome) return void journal.finishRun(run, { status: run.status }, retention);
    if ("result" in outcome) {
      if (outcome.result !== undefined) journal.writeResult(outcome.result);
      return void journal.finishRun(run, { status: "completed" }, retention);
    }
    logFailure(`the run of ${JSON.stringify(this.#session.key)}`, outcome.error);
    journal.finishRun(run, { status: "failed", error: errorText(outcome.error) }, retention);
    this.#session.current().outcome = isRejection(outcome.error) ? "rejected" : "failed";
    return run.error;
  }

  /**
   * Stores a new stall. The next turn finds the same one, and makes the timer a dead letter.
   *
   * @param {Stall} stall
   */
  #storeStall({ code, message }) {
    const [run, { version }] = [this.#run, place()];
    const isKnown = run.stall?.code === code && run.version === version;
    if (isKnown && !this.#hasWritten) throw new Failed(`${message}. Fix the cause, and run \`shardloom workflow resume\``);
    journal.writeRun(Object.assign(run, { stall: { code, message: errorText(message) }, version }));
    journal.scheduleTurn(run, 0);
    this.#session.current().outcome = "stalled";
    return message;
  }

  /** @param {Suspension} suspension */
  #suspend({ pending, until }) {
    const run = this.#run;
    const active = pending.flatMap(({ row }) => row ?? []);
    const body = active.find(({ kind }) => kind === "do" || kind === "compensation");
    const call = active.find(({ kind }) => kind === "call");
    const rows = run.compensating ? [] : this.#replay.pending.waitRows();
    if (call !== undefined) rows.splice(rows.findLastIndex(({ index }) => index < call.index) + 1, 0, call);
    const current = body ?? rows.find(({ status }) => status === "waiting") ?? rows[0];
    const isIdle = until > 0 && (current?.status === "sleeping" || current?.status === "waiting");
    if (!run.compensating) run.status = isIdle ? /** @type {"sleeping" | "waiting"} */ (current.status) : "running";
    if (current !== undefined) run.stepIndex = current.index;
    delete run.stall;
    delete run.pending;
    if (body !== undefined) rows.push(body);
    if (rows.length > 1) run.pending = journal.pendingIndexes(rows);
    journal.writeRun(run);
    journal.scheduleTurn(run, until);
  }
}
