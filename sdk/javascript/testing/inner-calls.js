// Answers a gateway's calls to objects with the replies of `world.answersOf`.

export const INNER_HOST = "shardloom.internal";

/** The status of each error code that a test can supply. */
const STATUSES = { invalid: 400, forbidden: 403, "not-found": 404, conflict: 409, failed: 422, "guest-trap": 500 };
/** The error code for each `error` of `world.answersOf`. */
const CODES = /** @type {const} */ ({ invalid: "invalid", refused: "forbidden", declined: "failed", failed: "guest-trap" });

/**
 * Returns the mock response to a request for `INNER_HOST`, or undefined if the request is not a call.
 *
 * @param {{ url: URL, headers: [string, string][], body: Uint8Array }} request
 * @param {import("./questions.js").Workloads} workloads
 * @param {string[] | undefined} grants Undefined allows every workload.
 */
export function innerResponse({ url, headers, body }, workloads, grants) {
  const subject = headers.find(([name]) => name === "shardloom-subject")?.[1];
  if (subject === undefined) return problem("forbidden", `a request to ${INNER_HOST} needs the header shardloom-subject`);
  const [workload, keyInPath] = /^\/v1\/call\/([^/]+)\/(.*)$/.exec(url.pathname)?.slice(1).map(decodeURIComponent) ?? [];
  if (workload === undefined) return undefined;
  if (grants?.includes(`invoke:${workload}`) === false) return problem("forbidden", `the gateway lacks the grant invoke:${workload}`);
  const key = keyInPath || (url.searchParams.get("key") ?? "");
  const method = url.searchParams.get("method") ?? "";
  const answer = workloads.answerTo({ workload, key, method, body, subject: decodeURIComponent(subject) });
  if (answer.error === undefined) return { body: answer };
  return problem(answer.code ?? CODES[/** @type {keyof typeof CODES} */ (answer.error)], answer.words);
}

/**
 * @param {keyof typeof STATUSES} code
 * @param {string} detail
 */
function problem(code, detail) {
  const status = STATUSES[code];
  if (status === undefined) throw new TypeError(`the code of a mock error must be one of ${Object.keys(STATUSES).join(", ")}`);
  const executed = code === "forbidden" ? "no" : "rolled-back";
  return { status, headers: { "content-type": "application/problem+json" }, json: { status, code, detail, executed, retryable: false } };
}
