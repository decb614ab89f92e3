// The questions of a handler under test: what other workloads answer, and what comes of the replies of its own.

import { decode } from "#engine";

import { bytesOf } from "../src/bytes.js";
import { MissingMock } from "./failures.js";

/** Bytes of an answer, as on a node. */
const ANSWER_BYTES_MAX = 1 << 20;
/** Different questions of one request: it is begun anew for each, so one that always asks something else would never end. */
const QUESTIONS_MAX = 1000;
const ERRORS = ["invalid", "refused", "declined", "failed"];

/** Other workloads, which answer as the test says. An answer is bytes, or has an `error` and its `words`. */
export class Workloads {
  asked = [];
  #answers = new Map();
  #keys = new Map();
  #unanswered;

  /** `owner` is the name under which a test adds mocks. */
  constructor(owner = "world") {
    this.owner = owner;
  }

  answers(workload, key, method, answer) {
    const isError = answer?.error !== undefined;
    if (isError && !ERRORS.includes(answer.error)) throw new TypeError(`a query error must be one of ${ERRORS.join(", ")}`);
    this.#answers.set(JSON.stringify([workload, key, method]), isError ? { words: "", ...answer } : bounded(bytesOf(answer)));
  }

  answerTo(request) {
    const { workload, key, method, body } = request;
    this.asked.push({ ...request, text: decode(body) });
    const answer = this.#answers.get(JSON.stringify([workload, key, method]));
    if (answer !== undefined) return answer;
    const words = [workload, key, method].map((word) => JSON.stringify(word)).join(", ");
    throw (this.#unanswered = new MissingMock(`no mock reply for the ${"subject" in request ? "call" : "query"} to ${workload}: add ${this.owner}.answersOf(${words}, "...")`));
  }

  setKeys(workload, keys) {
    this.#keys.set(workload, [...new Set(keys)]);
  }

  keysOf(workload) {
    const keys = this.#keys.get(workload);
    if (keys !== undefined) return keys;
    throw (this.#unanswered = new MissingMock(`no mock keys for ${workload}: add ${this.owner}.keysOf(${JSON.stringify(workload)}, [...])`));
  }

  /** Gives the error of a question that had no answer, once: the handler may have caught it. */
  takeUnanswered() {
    const error = this.#unanswered;
    this.#unanswered = undefined;
    return error;
  }
}

/** The answer that a reply or a response is. */
export function answerOf({ status = 200, body }) {
  if (status < 300) return bounded(body);
  const words = Buffer.from(body).toString();
  return status < 500 ? { error: "declined", words } : { error: "failed", words: `the object returned status ${status}: ${words}` };
}

/** The answer of a handler that has trapped or written. */
export function failureOf(error) {
  return { error: "failed", words: error instanceof Error ? error.message : String(error) };
}

function bounded(body) {
  if (body.length <= ANSWER_BYTES_MAX) return body;
  return { error: "failed", words: `the query reply is ${body.length} bytes; the limit is ${ANSWER_BYTES_MAX}` };
}

/**
 * The attempts at one call of an asynchronous handler. `ask` cannot wait for such a handler. So an attempt ends at the
 * first question to its own workload whose answer is not known. That is answered, and the request begins anew, with the same random numbers.
 */
export class Attempts {
  /** The question that has ended this attempt. */
  wanted;
  #answers = new Map();
  #draws = new Map();
  #drawn = new Map();
  #console;

  /** Makes one attempt, as steps for `drive`. */
  *make(steps) {
    const random = Math.random;
    [this.wanted, this.#drawn, this.#console] = [undefined, new Map(), console];
    Math.random = () => this.draw("number", random);
    try {
      return yield* steps;
    } finally {
      Math.random = random;
      globalThis.console = this.#console;
    }
  }

  /** What earlier attempts have drawn of a kind at this point, or else something new. */
  draw(kind, fresh) {
    const at = this.#drawn.get(kind) ?? 0;
    this.#drawn.set(kind, at + 1);
    const name = `${kind} ${at}`;
    if (!this.#draws.has(name)) this.#draws.set(name, fresh());
    return this.#draws.get(name);
  }

  knows(question) {
    return this.#answers.has(nameOf(question));
  }

  answerTo(question) {
    const answer = this.#answers.get(nameOf(question));
    if (answer !== undefined) return answer;
    this.wanted ??= question;
    // Frameworks print what they catch.
    globalThis.console = new Proxy({}, { get: () => () => {} });
    throw new Error("the test host will restart this request after its query completes");
  }

  learn(question, answer) {
    if (this.#answers.size === QUESTIONS_MAX) {
      throw new Error(`in tests, a request can make at most ${QUESTIONS_MAX} different queries to its own workload: ${question.method} exceeds the limit`);
    }
    this.#answers.set(nameOf(question), answer);
  }
}

function nameOf({ receiver, key, method, body }) {
  return JSON.stringify([receiver?.member.index, key, method, Buffer.from(body).toString("hex")]);
}
