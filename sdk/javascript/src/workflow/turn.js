// One turn of a run: replays `run` from the journal, executes at most one step body, and schedules the next turn.

import { currentCall } from "../call.js";
import { Failed } from "../failure.js";
import { lastTimeoutId, pendingTimeoutIds } from "../web/timeouts.js";
import { Attempt } from "./attempt.js";
import { StepError, errorText, isBug, logFailure } from "./errors.js";
import * as journal from "./journal.js";
import { STEPS_MAX, WAITS_PER_TURN_MAX, encodeValue } from "./limits.js";
import { checkedName, policyOf, timeoutTime, wakeTime } from "./options.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */
/** @typedef {StepRecord["kind"]} Kind */

/**
 * The end of a turn. A `rejection` commits nothing.
 *
 * @typedef {{ suspendedAt: StepRecord | undefined, until: number | undefined } | { result: unknown } | { error: unknown } | { rejection: unknown }} Outcome
 */

const METHODS = { do: "step.do", sleep: "step.sleep", wait: "step.waitFor" };

/** @type {(kind: Kind, name: string) => string} */
const labelOf = (kind, name) => `${METHODS[kind]}("${name}")`;

/** @type {(name: string, count: number) => string} */
const identityOf = (name, count) => `${count}:${name}`;

/** Stops the caller without an exception, so that no `catch` or `finally` block runs. */
const never = () => new Promise(() => {});

export class Turn {
  #session;
  #run;
  /** The stored steps, by name and count. */
  #steps = new Map(journal.readSteps().map((step) => [identityOf(step.name, step.count), step]));
  /** @type {Map<string, number>} The number of steps of each name that this replay has reached. */
  #counts = new Map();
  /** @type {string | undefined} The label of the step that `run` is awaiting. */
  #current;
  /** @type {Attempt | undefined} */
  #attempt;
  /** True once the turn has written something that a discard or a rejection would lose. */
  #hasWritten = false;
  /** The number of sleeps and waits that this turn has completed. */
  #waits = 0;
  /** The IDs of the timeouts that the step's body has set. */
  #bodyTimeouts = { after: 0, last: 0 };
  /** @type {Outcome | undefined} */
  #outcome;
  #onOutcome = () => {};

  /**
   * @param {import("../class/session.js").Session} session
   * @param {import("./journal.js").RunRecord} run An unfinished run.
   */
  constructor(session, run) {
    this.#session = session;
    this.#run = run;
  }

  /**
   * @param {(step: object, ...input: unknown[]) => unknown} run
   * @param {number | undefined} retention
   */
  async execute(run, retention) {
    const input = journal.readInput();
    this.#session.guard = () => this.#expectBody("the object's state, timers, messages, queries, events and sockets");
    const call = currentCall();
    if (call !== undefined) call.guard = (subject) => this.#expectBody(subject);
    await new Promise((resolve) => {
      this.#onOutcome = () => resolve(undefined);
      new Promise((start) => start(run(this.#stepApi(), ...input))).then(
        (result) => (this.#current === undefined ? this.#end({ result }) : this.#misuse(`run returned before ${this.#current} had finished: await every step`)),
        (error) => this.#onError(error),
      );
    });
    this.#attempt?.abandon();
    if (call !== undefined) this.#checkTimeouts(pendingTimeoutIds(call));
    this.#store(/** @type {Outcome} */ (this.#outcome), retention);
  }

  /**
   * Fails the run, unless a deploy could fix the error and the run has steps that a new run would repeat.
   *
   * @param {unknown} error Thrown by `run`.
   */
  #onError(error) {
    if (!isBug(error) || this.#steps.size === 0 || this.#current !== undefined) return this.#end({ error });
    if (!this.#hasWritten) logFailure(`a turn of ${JSON.stringify(this.#session.key)}`, error);
    this.#stall(`run threw ${errorText(error)}. Deploy a fix or roll back, and then retry the timer`);
  }

  /**
   * Makes the timer a dead letter. If that would lose writes, commits them and leaves the rejection to the next turn.
   *
   * @param {string} message
   */
  #stall(message) {
    if (this.#hasWritten) this.#suspend(undefined, Date.now());
    else this.#end({ rejection: new Failed(message) });
  }

  /**
   * Fails a run that relies on `setTimeout` to end a sleep or a wait.
   *
   * @param {number[]} pending
   */
  #checkTimeouts(pending) {
    const step = this.#outcome !== undefined && "suspendedAt" in this.#outcome ? this.#outcome.suspendedAt : undefined;
    if (step?.status !== "sleeping" && step?.status !== "waiting") return;
    const { after, last } = this.#bodyTimeouts;
    if (pending.every((id) => id > after && id <= last)) return;
    this.#misuse(`a setTimeout in run cannot fire during ${this.#current}, because the run leaves memory: use step.sleep, or the timeout option of a step`);
  }

  /**
   * Returns the running attempt, or throws outside of a step's body.
   *
   * @param {string} subject
   */
  #expectBody(subject) {
    if (this.#attempt?.isOpen) return this.#attempt;
    throw new Error(`${subject} can be used only inside the body of step.do, because the rest of run is replayed in every turn: move this code into a step, and await it there`);
  }

  /**
   * @param {Outcome} outcome
   * @param {number | undefined} retention
   * @returns {void}
   */
  #store(outcome, retention) {
    if ("rejection" in outcome) throw outcome.rejection;
    if ("suspendedAt" in outcome) {
      const { suspendedAt: step, until } = outcome;
      this.#run.status = step?.status === "sleeping" || step?.status === "waiting" ? step.status : "running";
      if (step !== undefined) this.#run.stepIndex = step.index;
      journal.writeRun(this.#run);
      return journal.scheduleTurn(until);
    }
    if ("error" in outcome) {
      logFailure(`the run of ${JSON.stringify(this.#session.key)}`, outcome.error);
      return journal.finishRun(this.#run, { status: "failed", error: errorText(outcome.error) }, retention);
    }
    let json;
    try {
      if (outcome.result !== undefined) json = encodeValue(outcome.result, "the result of run");
    } catch (error) {
      return this.#store({ error }, retention);
    }
    if (json !== undefined) journal.writeResult(json);
    journal.finishRun(this.#run, { status: "completed" }, retention);
  }

  /** @param {Outcome} outcome */
  #end(outcome) {
    this.#outcome ??= outcome;
    this.#onOutcome();
  }

  /**
   * Fails the run, even if it catches the returned error or is about to be suspended.
   *
   * @param {string} message
   */
  #misuse(message) {
    const error = new Error(message);
    if (this.#outcome !== undefined && "suspendedAt" in this.#outcome) this.#outcome = undefined;
    this.#end({ error });
    return error;
  }

  /**
   * @param {StepRecord | undefined} step
   * @param {number | undefined} until
   */
  #suspend(step, until) {
    this.#end({ suspendedAt: step, until });
  }

  /** Returns the first argument of `run`. */
  #stepApi() {
    const running = (/** @type {string} */ subject) => this.#expectBody(subject).step;
    const { id } = this.#run;
    return {
      get key() {
        const { name, count } = running("step.key");
        return `${id}:${encodeURIComponent(name)}:${count}`;
      },
      get attempt() {
        return running("step.attempt").attempts;
      },
      /** @type {(name: unknown, ...rest: unknown[]) => Promise<unknown>} */
      do: (given, ...rest) => {
        const name = checkedName(given, "step");
        const [options, body] = rest.length > 1 ? rest : [undefined, ...rest];
        const label = labelOf("do", name);
        if (typeof body !== "function") throw new TypeError(`the last argument of ${label} must be a function, as in step.do("${name}", () => work())`);
        const policy = policyOf(options, label);
        return this.#step("do", name, (step) => this.#advanceDo(step, policy, () => body()));
      },
      /** @type {(name: unknown, duration: unknown) => Promise<unknown>} */
      sleep: (given, duration) => {
        const name = checkedName(given, "step");
        const wakeAt = wakeTime(duration, `the second argument of ${labelOf("sleep", name)}`);
        return this.#step("sleep", name, (step) => this.#advanceWait(step, wakeAt));
      },
      /** @type {(name: unknown, options: unknown) => Promise<unknown>} */
      waitFor: (given, options) => {
        const name = checkedName(given, "signal");
        const wakeAt = timeoutTime(options, labelOf("wait", name));
        return this.#step("wait", name, (step) => this.#advanceWait(step, wakeAt));
      },
    };
  }

  /**
   * Starts a step. The promise settles only if the step finishes in this turn or has finished before.
   *
   * @param {Kind} kind
   * @param {string} name
   * @param {(step: StepRecord) => unknown} advance Finishes an unfinished step, or suspends the turn.
   */
  #step(kind, name, advance) {
    const label = labelOf(kind, name);
    if (this.#current !== undefined) {
      throw this.#misuse(`${label} started before ${this.#current} had finished. Steps run one at a time and cannot be nested: await each one, and do concurrent work inside one step`);
    }
    this.#current = label;
    return this.#settle(kind, name, advance);
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   * @param {(step: StepRecord) => unknown} advance
   */
  async #settle(kind, name, advance) {
    // A second step in the same expression must be detected before this one has any effect.
    await undefined;
    let step, output;
    try {
      step = this.#outcome === undefined ? this.#find(kind, name) : undefined;
      if (step !== undefined && !journal.isFinished(step)) await advance(step);
      if (step?.status === "completed") output = journal.readOutput(step.index);
    } catch (rejection) {
      // The host has rejected a write to the journal. `run` must not continue without it.
      this.#end({ rejection });
    }
    if (step === undefined || this.#outcome !== undefined) return never();
    this.#current = undefined;
    if (step.status !== "completed") throw new StepError(name, step.error ?? step.status);
    return output;
  }

  /**
   * Returns the next step of a name. A new one has no row yet. Ends the turn if the step cannot run.
   *
   * @param {Kind} kind
   * @param {string} name
   * @returns {StepRecord | undefined}
   */
  #find(kind, name) {
    const count = this.#counts.get(name) ?? 0;
    this.#counts.set(name, count + 1);
    const stored = this.#steps.get(identityOf(name, count));
    if (stored?.kind === kind) return stored;
    if (stored !== undefined) {
      this.#stall(`the journal has ${labelOf(stored.kind, name)} where this version calls ${labelOf(kind, name)}: give the step a new name, or deploy the version that ran it, and then retry the timer`);
      return undefined;
    }
    if (this.#steps.size >= STEPS_MAX) {
      this.#misuse(`${labelOf(kind, name)} exceeds the limit of ${STEPS_MAX} steps in a run: do more work in each step, or continue in a run with another key`);
      return undefined;
    }
    /** @type {StepRecord} A new step is due for its first attempt, or has yet to start waiting. */
    const step = { index: this.#steps.size, name, count, kind, status: "retrying", attempts: 0, startedAt: Date.now() };
    this.#steps.set(identityOf(name, count), step);
    return step;
  }

  /**
   * @param {StepRecord} step
   * @param {import("./options.js").RetryPolicy} policy
   * @param {() => unknown} body
   */
  async #advanceDo(step, policy, body) {
    const now = Date.now();
    if (step.status === "retrying") {
      if ((step.wakeAt ?? now) > now) return this.#suspend(step, step.wakeAt);
      delete step.wakeAt;
      journal.writeStep(Object.assign(step, { status: "running", attempts: step.attempts + 1 }));
      return this.#suspend(step, now);
    }
    if (this.#hasWritten) return this.#suspend(step, now);
    this.#hasWritten = true;
    this.#attempt = new Attempt(this.#session, step, policy);
    const after = lastTimeoutId();
    await this.#attempt.run(body);
    this.#bodyTimeouts = { after, last: lastTimeoutId() };
    if (!journal.isFinished(step)) this.#suspend(step, step.wakeAt);
  }

  /**
   * Advances a sleep, or a wait for a signal.
   *
   * @param {StepRecord} step
   * @param {number | undefined} wakeAt Applies only to a new step.
   */
  #advanceWait(step, wakeAt) {
    const isNew = step.status === "retrying";
    if (isNew) Object.assign(step, { status: step.kind === "sleep" ? "sleeping" : "waiting" }, wakeAt !== undefined && { wakeAt });
    const signal = step.kind === "wait" ? journal.takeSignal(step.name) : undefined;
    if (signal === undefined && (step.wakeAt ?? Infinity) > Date.now()) {
      if (isNew) journal.writeStep(step);
      return this.#suspend(step, step.wakeAt);
    }
    if (signal !== undefined) journal.writeOutput(step.index, signal);
    else if (step.kind === "wait") step.timedOut = true;
    journal.finishStep(step, "completed");
    this.#hasWritten = true;
    if (++this.#waits === WAITS_PER_TURN_MAX) this.#suspend(step, Date.now());
  }
}
