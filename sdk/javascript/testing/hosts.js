// Other hosts in memory, which answer as a test says: what `world.js` has of `wasi:http/client`.

import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

import { decode } from "#engine";

import { readTextFile } from "../bin/text-files.js";
import { bytesOf } from "../src/bytes.js";
import { Response, failing, outgoing } from "./http.js";
import { INNER_HOST, innerResponse } from "./inner-calls.js";
import { testDirectory } from "./project.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));

export class Hosts {
  fetched = [];
  #answers = new Map();
  #unanswered;
  #workloads;

  constructor(workloads) {
    this.#workloads = workloads;
  }

  answers(url, answer) {
    this.#answers.set(new URL(url).href, mockResponse(answer));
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
    if (!isInner && (grants ?? projectGrants())?.some((grant) => allows(grant, url)) === false) throw failing("HTTP-request-denied");
    const { headers, body } = await outgoing(request);
    // A deploy derives the `invoke:` grants, so the project's list does not have them.
    const inner = isInner && innerResponse({ url, headers, body }, this.#workloads, grants);
    if (inner) return Response.answered(mockResponse(inner));
    this.fetched.push({ method, url: url.href, headers, body, text: decode(body) });
    const answer = this.#answers.get(url.href);
    if (answer === undefined) {
      throw (this.#unanswered = new Error(`no mock response for ${url.href}: add world.answers("${url.href}", { body: ... })`));
    }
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

function allows(grant, { hostname, port, protocol }) {
  const host = `http:${hostname.replace(/\.$/, "")}`;
  return [host, `${host}:${port || (protocol === "https:" ? 443 : 80)}`].includes(grant.toLowerCase().replace(/\.(?=:|$)/, ""));
}

/** The grants of the shardloom.toml that `shardloom test-host` goes by, which has checked the file. */
function projectGrants() {
  const text = [testDirectory(), SDK].map(projectAbove).find((found) => found !== undefined);
  if (text === undefined) return undefined;
  const plain = text.replace(/("(?:[^"\\\n]|\\.)*"|'[^'\n]*')|#.*/g, "$1");
  const [, list = ""] = /\bgrants["']?\s*=\s*\[((?:"[^"]*"|'[^']*'|[\s,])*)\]/.exec(plain) ?? [];
  return Array.from(list.matchAll(/["'](.*?)["']/g), ([, grant]) => grant);
}

function projectAbove(directory) {
  const path = join(directory, "shardloom.toml");
  if (!existsSync(path)) return dirname(directory) === directory ? undefined : projectAbove(dirname(directory));
  return readTextFile(path);
}
