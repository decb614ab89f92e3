// One attempt of a step's body, and the decision what happens to the step after it.

import { context } from "../context.js";
import { isHostError } from "../host-errors.js";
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
      const result = await this.#withTimeout();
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

  /** Drops the body's writes, unless the attempt has already ended. */
  abandon() {
    if (!this.isOpen) return;
    this.isOpen = false;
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

  #withTimeout() {
    const result = this.#start();
    if (typeof Object(result).then !== "function") return result;
    const { timeout } = this.#body.policy;
    return new Promise((resolve, reject) => {
      const id = setTimeout(() => reject(Object.assign(new Error(`the attempt timed out after ${timeout} ms`), { name: "TimeoutError" })), timeout);
      id.isDeadline = true;
      Promise.resolve(result).then(resolve, reject).then(() => clearTimeout(id));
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
    if (!isDecision && this.#session.definition.isStrict && !hasOwnRetries) return void stallStep(step, { code: "retries", message });
    Object.assign(step, { code: isDecision ? Object(error).tag : "retries", cause: causeOf(error) });
    return "failed";
  }

  /** @param {number} delay In milliseconds. */
  #retryAfter(delay) {
    writeStep(Object.assign(this.step, { status: "retrying", wakeAt: Date.now() + Math.min(delay, this.#body.policy.maxBackoff) }));
  }
}
