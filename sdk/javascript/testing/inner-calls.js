// Answers a gateway's calls to objects: with the classes of its application, or else with the replies of `answersOf`.

import { bytesOf } from "../src/bytes.js";
import { current } from "./current.js";
import { keysResponse } from "./key-listing.js";

/** @import { Workloads } from "./questions.js" */
/** @typedef {{ workload: string, key: string, method: string, body: Uint8Array, subject: string, isQuery?: boolean, headers?: [string, string][] }} InnerCall */
/** @typedef {{ body: Uint8Array } | ReturnType<typeof problem>} InnerResponse */

export const INNER_HOST = "shardloom.internal";

/** The status of each error code that a test can supply. */
const STATUSES = { invalid: 400, forbidden: 403, "not-found": 404, conflict: 409, failed: 422, "key-reused": 422, "guest-trap": 500 };
/** The error code for each `error` of `world.answersOf`. */
const CODES = /** @type {const} */ ({ invalid: "invalid", refused: "forbidden", declined: "failed", failed: "guest-trap" });

/**
 * Returns the mock response to a request for `INNER_HOST`, or undefined if the request is neither a call nor a listing.
 *
 * @param {{ method: string, url: URL, headers: [string, string][], body: Uint8Array }} request
 * @param {Workloads} workloads
 * @param {string[] | undefined} grants Undefined allows every workload.
 */
export function innerResponse({ method, url, headers, body }, workloads, grants) {
  const subject = headers.find(([name]) => name === "shardloom-subject")?.[1];
  if (subject === undefined) return problem("forbidden", `a request to ${INNER_HOST} needs the header shardloom-subject`);
  const call = innerCallOf(url);
  if (call === undefined) return keysResponse(url, workloads, grants);
  return responseTo({ ...call, body, subject: decodeURIComponent(subject), isQuery: method === "GET", headers }, workloads, grants);
}

/**
 * Parses a URL of `/v1/call/`.
 *
 * @param {URL} url
 */
export function innerCallOf(url) {
  const [workload, keyInPath] = /^\/v1\/call\/([^/]+)\/(.*)$/.exec(url.pathname)?.slice(1).map(decodeURIComponent) ?? [];
  if (workload === undefined) return undefined;
  return { workload, key: keyInPath || (url.searchParams.get("key") ?? ""), method: url.searchParams.get("method") ?? "" };
}

/**
 * Implements `invoke` of `shardloom:shard/objects`.
 *
 * @type {(call: InnerCall, workloads: Workloads, grants: string[] | undefined) => Promise<Uint8Array>}
 */
export async function invokeMock(call, workloads, grants) {
  const response = await responseTo({ ...call, body: bytesOf(call.body) }, workloads, grants);
  if ("body" in response) return response.body;
  const payload = { status: response.status, headers: Object.entries(response.headers), body: bytesOf(JSON.stringify(response.json)) };
  throw Object.assign(new Error("the call failed (see error.payload)"), { payload });
}

/** @type {(call: InnerCall, workloads: Workloads, grants: string[] | undefined) => InnerResponse | Promise<InnerResponse>} */
function responseTo(call, workloads, grants) {
  const own = current.world?.member?.application.calls.start(call);
  if (own !== undefined) return own;
  if (grants?.includes(`invoke:${call.workload}`) === false) return problem("forbidden", `the gateway lacks the grant invoke:${call.workload}`);
  const { workload, key, method, body, subject } = call;
  const answer = workloads.answerTo({ workload, key, method, body, subject });
  if (answer.error === undefined) return { body: answer };
  return problem(answer.code ?? CODES[/** @type {keyof typeof CODES} */ (answer.error)], answer.words);
}

/**
 * @param {keyof typeof STATUSES} code
 * @param {string} detail
 */
export function problem(code, detail) {
  const status = STATUSES[code];
  if (status === undefined) throw new TypeError(`the code of a mock error must be one of ${Object.keys(STATUSES).join(", ")}`);
  const executed = code === "forbidden" || code === "key-reused" ? "no" : "rolled-back";
  return { status, headers: { "content-type": "application/problem+json" }, json: { status, code, detail, executed, retryable: false } };
}
