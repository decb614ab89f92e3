// One attempt of a step's body, and the decision what happens to the step after it.

import { currentCall, whenIdle } from "../call.js";
import { elapsed } from "../clock.js";
import { context } from "../context.js";
import { isHostError } from "../host-errors.js";
import { RequestQueue } from "../request-queue.js";
import { discard } from "../transaction.js";
import { clearTimeout, setTimeout } from "../web/timeouts.js";
import { causeOf, chainOf, errorText, isPermanent, logFailure } from "./errors.js";
import { writeOutput, writeStep } from "./journal.js";
import { DEFERRALS_MAX, encodeValue } from "./limits.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */
/** @typedef {import("./replay.js").StepRequest} StepRequest */

/**
 * Stores a step that waits for a resume.
 *
 * @param {StepRecord} step
 * @param {import("./journal.js").Stall} stall
 */
export function stallStep(step, stall) {
  delete step.wakeAt;
  writeStep(Object.assign(step, { status: "retrying", stall }));
}

export class Attempt {
  /** True while the body runs, and so may use the object. A body that has timed out can outlive that. */
  isOpen = true;
  #session;
  #body;
  #stores;

  /**
   * @param {import("../class/session.js").Session} session
   * @param {StepRequest} request Its row must be committed as `running`.
   */
  constructor(session, { row, body, frame }) {
    this.#session = session;
    this.#body = /** @type {NonNullable<typeof body>} */ (body);
    this.#stores = frame.stores;
    this.step = /** @type {StepRecord} */ (row);
  }

  /**
   * Runs the body. Returns the step's final status, or else stores it as retrying or stalled. Does neither after `abandon`.
   *
   * @returns {Promise<"completed" | "failed" | undefined>}
   */
  async run() {
    let isEncoding = false;
    try {
      const result = await this.#complete();
      if (!this.isOpen) return undefined;
      isEncoding = true;
      // No code reads the result of a compensation.
      if (result !== undefined && this.step.kind === "do") writeOutput(this.step.index, encodeValue(result, `the result of step "${this.step.name}"`));
      this.#session.flush();
    } catch (error) {
      return this.isOpen ? this.#fail(error, isEncoding && !isHostError(error)) : undefined;
    }
    this.isOpen = false;
    return "completed";
  }

  /** Drops the body's writes, unless the attempt has already ended. The next turn replays, which undoes its changes to variables. */
  abandon() {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#session.isStale = true;
    this.#session.dropDeferred();
    discard();
  }

  #start() {
    const outer = context.current;
    context.current = { ...outer, stores: this.#stores, isInStep: true };
    try {
      return this.#body.run();
    } finally {
      context.current = outer;
    }
  }

  /** Runs the body, and waits for the requests that it has not awaited. The end of the turn would cancel them. */
  async #complete() {
    const deadline = elapsed() + this.#body.policy.timeout;
    let result = this.#start();
    if (typeof Object(result).then === "function") result = await this.#awaitUntil(deadline, result);
    const call = currentCall();
    for (;;) {
      await whenIdle();
      const requests = call && RequestQueue.of(call).unanswered;
      if (!requests?.size || !this.isOpen) return result;
      await this.#awaitUntil(deadline, Promise.allSettled(requests));
    }
  }

  /**
   * @param {number} deadline On the instance's clock.
   * @param {unknown} promise
   */
  #awaitUntil(deadline, promise) {
    return new Promise((resolve, reject) => {
      const expire = () => reject(Object.assign(new Error(`the attempt timed out after ${this.#body.policy.timeout} ms`), { name: "TimeoutError" }));
      const id = setTimeout(expire, Math.ceil(deadline - elapsed()));
      id.isDeadline = true;
      Promise.resolve(promise).then(resolve, reject).then(() => clearTimeout(id));
    });
  }

  /**
   * @param {unknown} error
   * @param {boolean} isMistake A retry would only repeat the body's requests.
   * @returns {"failed" | undefined}
   */
  #fail(error, isMistake) {
    this.abandon();
    const { step } = this;
    const { retries, backoff, hasOwnRetries } = this.#body.policy;
    logFailure(`attempt ${step.attempts} of step "${step.name}" of ${JSON.stringify(this.#session.key)}`, error);
    step.error = errorText(error);
    if (isMistake) return void stallStep(step, { code: "mistake", message: step.error });

    const [chain, deferrals] = [chainOf(error), step.deferrals ?? 0];
    if (chain.some((link) => Object(link).code === "connection-limit-reached") && deferrals < DEFERRALS_MAX) {
      Object.assign(step, { attempts: step.attempts - 1, deferrals: deferrals + 1 });
      return void this.#retryAfter(backoff);
    }
    const isDecision = isPermanent(error) && !isHostError(error);
    const attempts = step.attempts - (step.earlierAttempts ?? 0);
    if (!isDecision && attempts <= retries) return void this.#retryAfter(backoff > 0 ? backoff * 2 ** (attempts - 1) : 0);

    const message = `step "${step.name}" failed ${attempts} time(s): ${step.error}`;
    if (step.kind === "compensation") return void stallStep(step, { code: "compensation", message });
    if (!isDecision && chain.some(isHostError)) return void stallStep(step, { code: "host", message });
    if (!isDecision && !hasOwnRetries) return void stallStep(step, { code: "retries", message });
    Object.assign(step, { code: isDecision ? Object(error).tag : "retries", cause: causeOf(error) });
    return "failed";
  }

  /** @param {number} delay In milliseconds. */
  #retryAfter(delay) {
    writeStep(Object.assign(this.step, { status: "retrying", wakeAt: Date.now() + Math.min(delay, this.#body.policy.maxBackoff) }));
  }
}
