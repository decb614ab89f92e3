// Other hosts in memory, which answer as a test says: what `world.js` has of `wasi:http/client`.

import { decode } from "#engine";

import { bytesOf } from "../src/bytes.js";
import { context } from "../src/context.js";
import { MissingMock } from "./failures.js";
import { Response, failing, outgoing } from "./http.js";
import { denialOf } from "./http-grants.js";
import { INNER_HOST, innerResponse } from "./inner-calls.js";
import { ask, text } from "./pipe.js";

export class Hosts {
  fetched = [];
  #answers = new Map();
  #unanswered;
  #workloads;

  constructor(workloads) {
    this.#workloads = workloads;
  }

  answers(url, answer) {
    const pattern = new URL(url).href;
    // The latest mock that matches applies.
    this.#answers.delete(pattern);
    this.#answers.set(pattern, typeof answer === "function" ? answer : mockResponse(answer));
  }

  #answerTo(request) {
    const { url } = request;
    const [, answer] = [...this.#answers].findLast(([pattern]) => pattern === url || (pattern.endsWith("*") && url.startsWith(pattern.slice(0, -1)))) ?? [];
    const frame = context.current;
    // The function is test code, and gets the globals of Node.js.
    context.current = {};
    try {
      if (answer === undefined) throw new MissingMock(`no mock response for ${url}: add ${this.#workloads.owner}.answers("${url}", { body: ... })`);
      if (typeof answer !== "function") return answer;
      const result = answer(request) ?? {};
      if (typeof result.then === "function") throw new MissingMock(`the mock for ${url} returned a promise: remove async, and use \`delay\` for a slow response`);
      return mockResponse(result);
    } catch (error) {
      throw (this.#unanswered = error);
    } finally {
      context.current = frame;
    }
  }

  /** As the interface has it. Without `grants` those of the project count, and outside of a project all is granted. */
  send(request, clock, grants) {
    let cancel;
    const promise = new Promise((resolve, reject) => {
      cancel = () => reject(new Error("async import cancelled"));
      this.#respond(request, clock, grants).then(resolve, reject);
    });
    return Object.assign(promise, { cancel });
  }

  async #respond(request, clock, grants) {
    const { method, scheme, authority, target } = request.asked;
    const url = new URL(`${scheme}://${authority}${target}`);
    const isInner = url.host === INNER_HOST;
    const denial = isInner ? undefined : denialOf(url, grants ?? projectGrants());
    if (denial !== undefined) throw failing(denial);
    const { headers, body } = await outgoing(request);
    // A deploy derives the `invoke:` grants, so the project's list does not have them.
    const inner = isInner && (await innerResponse({ method, url, headers, body }, this.#workloads, grants));
    if (inner) return Response.answered(mockResponse(inner));
    this.fetched.push({ method, url: url.href, headers, body, text: decode(body) });
    const answer = this.#answerTo(this.fetched.at(-1));
    const pause = () => answer.delay > 0 && clock.waitFor(BigInt(Math.round(answer.delay * 1e6)));
    async function* chunks() {
      for (const [index, chunk] of answer.chunks.entries()) {
        if (index > 0) await pause();
        yield chunk;
      }
    }
    await pause();
    if (answer.error !== undefined && answer.chunks.length === 0) throw failing(answer.error);
    return Response.answered({ ...answer, chunks: chunks() });
  }

  /** Fails where a request had no answer, also if the handler has caught that. */
  expectAllAnswered() {
    const error = this.#unanswered;
    this.#unanswered = undefined;
    if (error !== undefined) throw error;
  }
}

function mockResponse({ status = 200, headers = {}, json, body = JSON.stringify(json) ?? "", error, delay = 0 }) {
  const pairs = Array.isArray(headers) ? headers : Object.entries(headers);
  const type = json === undefined || pairs.some(([name]) => name.toLowerCase() === "content-type") ? [] : [["content-type", "application/json"]];
  const chunks = (Array.isArray(body) ? body : [body]).map(bytesOf).filter((chunk) => chunk.length > 0);
  return { status, headers: [...pairs, ...type], chunks, error, delay };
}

/** The grants of the running workload, or undefined outside of a project. */
function projectGrants() {
  const [isInProject, ...grants] = ask("grants").map(text);
  return isInProject === "true" ? grants : undefined;
}
