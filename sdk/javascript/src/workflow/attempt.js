// One attempt of a step's body, and the decision what happens to the step after it.

import { discard } from "../transaction.js";
import { clearTimeout, setTimeout } from "../web/timeouts.js";
import { errorText, isConnectionLimit, isPermanent, logFailure } from "./errors.js";
import { finishStep, writeOutput, writeStep } from "./journal.js";
import { DEFERRALS_MAX, encodeValue } from "./limits.js";

/** @typedef {import("./journal.js").StepRecord} StepRecord */
/** @typedef {import("./options.js").RetryPolicy} RetryPolicy */

export class Attempt {
  /** True while the body runs, and so may use the object. A body that has timed out can outlive that. */
  isOpen = true;
  #session;
  #policy;

  /**
   * @param {import("../class/session.js").Session} session
   * @param {StepRecord} step Its row must be committed as `running`.
   * @param {RetryPolicy} policy
   */
  constructor(session, step, policy) {
    this.#session = session;
    this.#policy = policy;
    this.step = step;
  }

  /**
   * Runs the body, and stores the step as completed, retrying or failed. Stores nothing after `abandon`.
   *
   * @param {() => unknown} body
   */
  async run(body) {
    let [output, hasReturned] = [/** @type {Uint8Array | undefined} */ (undefined), false];
    try {
      const result = await this.#withTimeout(body);
      if (!this.isOpen) return;
      hasReturned = true;
      if (result !== undefined) output = encodeValue(result, `the result of step "${this.step.name}"`);
      this.#session.flush();
    } catch (error) {
      // An invalid result is a bug, and a retry would only repeat the body's requests.
      if (this.isOpen) this.#fail(error, hasReturned || isPermanent(error));
      return;
    }
    this.isOpen = false;
    if (output !== undefined) writeOutput(this.step.index, output);
    finishStep(this.step, "completed");
  }

  /** Drops the body's writes, unless the attempt has already ended. */
  abandon() {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#session.dropDeferred();
    discard();
  }

  /** @param {() => unknown} body */
  #withTimeout(body) {
    const result = body();
    if (typeof Object(result).then !== "function") return result;
    const { timeout } = this.#policy;
    return new Promise((resolve, reject) => {
      const id = setTimeout(() => reject(Object.assign(new Error(`the attempt timed out after ${timeout} ms`), { name: "TimeoutError" })), timeout);
      Promise.resolve(result).then(resolve, reject).then(() => clearTimeout(id));
    });
  }

  /**
   * @param {unknown} error
   * @param {boolean} isFinal
   */
  #fail(error, isFinal) {
    this.abandon();
    const { step } = this;
    const { retries, backoff, maxBackoff } = this.#policy;
    logFailure(`attempt ${step.attempts} of step "${step.name}" of ${JSON.stringify(this.#session.key)}`, error);
    step.error = errorText(error);
    const deferrals = step.deferrals ?? 0;
    let delay = backoff;
    if (isConnectionLimit(error) && deferrals < DEFERRALS_MAX) Object.assign(step, { attempts: step.attempts - 1, deferrals: deferrals + 1 });
    else if (isFinal || step.attempts > retries) return finishStep(step, "failed");
    else if (backoff > 0) delay *= 2 ** (step.attempts - 1);
    writeStep(Object.assign(step, { status: "retrying", wakeAt: Date.now() + Math.min(delay, maxBackoff) }));
  }
}
