// The failures of an application's handlers that a node would only log. They fail the test instead.

/** @import { WorldInternals } from "./class-host.js" */
/** @typedef {{ key: string, method: string, headers?: [string, string][] }} FailedCall */

/** Matches the log lines of errors that do not end their call. `report` in `src/mistake.js` writes them. */
const UNHANDLED = /^(a waitUntil task failed|the response body failed|uncaught exception|unhandled promise rejection): /;

/** The test lacks a mock. Unlike a handler's failure, this is never expected. */
export class MissingMock extends Error {}

export class HandlerFailure extends Error {
  name = "HandlerFailure";

  /**
   * @param {string} workload
   * @param {FailedCall} call
   * @param {unknown} cause
   */
  constructor(workload, { key, method, headers = [] }, cause) {
    const from = headers.find(([name]) => name === "shardloom-from")?.[1];
    const trigger = from?.replace(/^question/, "query").replace(/^(message|query) (\S+) /, "$1 from $2/");
    const call = [method && `${method} of`, key ? `${workload}/${key}` : workload, trigger && `(${trigger})`].filter(Boolean).join(" ");
    super(`${call} failed: ${cause instanceof Error ? cause.message : cause}`, { cause });
    Object.assign(this, { workload, key, method });
    // The first stack in a test's report must point to the handler, and not to the test host.
    const frames = cause instanceof Error ? cause.stack?.match(/^ +at .*$/gm) : undefined;
    if (frames) Object.assign(this, { stack: [`${this.name}: ${this.message}`, ...frames].join("\n") });
  }
}

export class FailureLog {
  /** @type {HandlerFailure[]} The unexpected failures of the running operation. */
  #unexpected = [];
  /** @type {HandlerFailure[] | undefined} */
  #collected;

  get isEmpty() {
    return this.#unexpected.length === 0;
  }

  /**
   * @param {WorldInternals} world
   * @param {FailedCall} call
   * @param {unknown} error
   */
  add(world, call, error) {
    const list = error instanceof MissingMock ? this.#unexpected : (this.#collected ?? this.#unexpected);
    list.push(new HandlerFailure(world.member.name, call, error));
  }

  /**
   * Adds the failure that a log line reports, if any.
   *
   * @param {WorldInternals} world
   * @param {string} key
   * @param {string} line
   */
  addLogged(world, key, line) {
    if (UNHANDLED.test(line)) this.add(world, { key, method: "" }, line);
  }

  /**
   * Runs an operation, and throws its first unexpected failure. That is the likely cause of any error of the operation itself.
   *
   * @template T
   * @param {() => T | Promise<T>} work
   */
  async check(work) {
    const [outcome] = await Promise.allSettled([(async () => work())()]);
    const [first] = this.#unexpected.splice(0);
    if (first !== undefined) throw first;
    if (outcome.status === "rejected") throw outcome.reason;
    return outcome.value;
  }

  /** @param {() => unknown} work */
  async collect(work) {
    const outer = this.#collected;
    /** @type {HandlerFailure[]} */
    const collected = (this.#collected = []);
    try {
      await work();
      return collected;
    } finally {
      this.#collected = outer;
    }
  }
}
