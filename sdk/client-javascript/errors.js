// The client's error types, and the conversion of failed attempts to them. `client.d.ts` documents each type.

/**
 * The description of one failed attempt.
 * @typedef {object} Failure
 * @property {string} code
 * @property {string} detail
 * @property {"no" | "rolled-back" | "unknown"} executed
 * @property {boolean} retryable
 * @property {number} [status]
 * @property {number} [epoch]
 * @property {string} [idempotencyKey]
 * @property {unknown} [cause]
 */

/** Maximum bytes read of the response that rejects a feed or WebSocket. A problem document is far smaller. */
export const REJECTION_BYTES_MAX = 1 << 20;
/** Maximum bytes of a plain-text error response that are quoted in an error: about two lines. */
const EXCERPT_BYTES_MAX = 200;
/** Error codes of Node.js which show that no connection was established, so nothing was sent. */
const UNREACHABLE = new Set([
  "ECONNREFUSED",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "ENOTFOUND",
  "EAI_AGAIN",
  "UND_ERR_CONNECT_TIMEOUT",
]);
const IN_FLIGHT = "the deadline passed while the call was in flight, and it may still commit";
const REPLY_DISCARDED = /executed, but its reply is (lost|no longer stored)/;
const DECODER = /* @__PURE__ */ new TextDecoder();
/** @type {WeakSet<object> | undefined} The errors that `fetch` got before it had a connection. */
let connectErrors;

export class CallError extends Error {
  /**
   * @param {Failure} failure
   * @param {number} tries
   */
  constructor({ code, detail, executed, retryable, status, epoch, idempotencyKey, cause }, tries) {
    super(`${detail} (${code}, executed: ${executed})`, cause === undefined ? {} : { cause });
    Object.assign(this, { name: new.target.name, code, detail, executed, retryable, status, epoch, idempotencyKey, tries });
  }
}
export class Refused extends CallError {}
export class Invalid extends Refused {}
export class NotFound extends Refused {}
export class Conflict extends Refused {}
export class Failed extends Refused {}
export class GuestFault extends CallError {}
export class Unavailable extends CallError {}
export class InDoubt extends CallError {}
export class BadCall extends CallError {}

const BY_CODE = new Map([
  ["invalid", Invalid],
  ["not-found", NotFound],
  ["conflict", Conflict],
  ["failed", Failed],
  ["rejected", Failed],
  ["guest-trap", GuestFault],
  ["guest-limit", GuestFault],
  ["guest-timeout", GuestFault],
]);

/**
 * Returns the error for the application.
 * @param {Failure} failure
 * @param {boolean} inDoubt Whether this attempt or an earlier one may have executed.
 * @param {number} tries
 * @returns {CallError}
 */
export function toError(failure, inDoubt, tries) {
  const Kind = BY_CODE.get(failure.code) ?? (inDoubt ? InDoubt : failure.retryable ? Unavailable : BadCall);
  let { detail } = failure;
  if (inDoubt && failure.code === "deadline-exceeded") {
    // A retry that never started says nothing about the attempt that did.
    detail = `${failure.executed === "unknown" ? detail : IN_FLIGHT}; to wait longer, raise the client's \`timeout\` option`;
  }
  return new Kind({ ...failure, detail, executed: inDoubt ? "unknown" : failure.executed }, tries);
}

/**
 * A query cannot write, so its outcome is never unknown. It can be retried unless the request is at fault.
 * @param {Failure} failure
 * @returns {Failure}
 */
export function forQuery(failure) {
  if (failure.executed !== "unknown") return failure;
  const { status = 500 } = failure;
  return { ...failure, executed: "no", retryable: status >= 500 || status === 429 || status === 200 };
}

/**
 * Returns true if the call ran and no retry can get its reply. Nodes report this only in `detail`.
 * @param {Failure} failure
 */
export function isReplyDiscarded({ code, detail }) {
  return code === "owner-lost" && REPLY_DISCARDED.test(detail);
}

/**
 * Returns true if the URL did not respond as a node of the client's cluster.
 * @param {Failure} failure
 */
export function isUrlFault({ code, status }) {
  return status === undefined || code === "bad-answer" || code === "wrong-cluster";
}

/**
 * Returns true if a response is a handler's reply, and not an error or another server's response. A proxy may
 * strip the node's headers, so they are required only once the client has a cluster ID.
 * @param {{ status: number, headers: Headers }} response
 * @param {Uint8Array} body
 * @param {boolean} isPinned
 */
export function isReply({ status, headers }, body, isPinned) {
  if (status !== 200) return false;
  if (hasNodeHeaders(headers)) return true;
  if (isPinned) return false;
  if (mediaType(headers)?.toLowerCase() !== "text/html") return true;
  // The type is not enough: a mock in Express or Flask gives it to any text.
  return !DECODER.decode(body.subarray(0, EXCERPT_BYTES_MAX)).trimStart().startsWith("<");
}

/** @param {Headers} headers */
export function hasNodeHeaders(headers) {
  // Listing the headers sorts them, which the usual reply can avoid.
  return headers.has("shardloom-node") || [...headers.keys()].some((name) => name.startsWith("shardloom-"));
}

/** Lets `fromNetworkError` recognize a failed TLS handshake in Node.js. The same codes can occur after a request was sent. */
export function trackConnectErrors() {
  if (connectErrors || !globalThis.process?.versions?.undici) return;
  const errors = (connectErrors = new WeakSet());
  const channels = globalThis.process.getBuiltinModule?.("node:diagnostics_channel");
  channels?.subscribe("undici:client:connectError", (message) => errors.add(Object(Object(message).error)));
}

/**
 * Describes an error of `fetch` or of a WebSocket.
 * @param {string} origin
 * @param {unknown} error
 * @param {boolean} wasConnected
 * @returns {Failure}
 */
export function fromNetworkError(origin, error, wasConnected) {
  /** @typedef {Error & { code?: string, errors?: { code?: string }[] }} SystemError */
  const outer = /** @type {SystemError} */ (error);
  const inner = /** @type {SystemError | undefined} */ (outer.cause) ?? outer;
  const code = inner.code ?? inner.errors?.[0]?.code ?? "";
  // A browser reports a request that CORS blocked like any other network error.
  const page = globalThis.location?.origin ?? origin;
  const mayBeCors = !wasConnected && page !== origin && error instanceof TypeError;
  const advice = mayBeCors ? `; check that the node is running, and was started with \`--origin ${page}\`` : "";
  const detail = `${origin}: ${inner.message || outer.message || code}${advice}`;
  return !wasConnected && (UNREACHABLE.has(code) || connectErrors?.has(inner))
    ? { code: "unreachable", detail, executed: "no", retryable: true }
    : { code: "no-answer", detail, executed: "unknown", retryable: false };
}

/**
 * Describes an error that occurred while reading the body of a call's response.
 * @param {string} origin
 * @param {unknown} error
 * @returns {Failure}
 */
export function fromBodyError(origin, error) {
  const failure = fromNetworkError(origin, error, true);
  return { ...failure, detail: `${failure.detail}; the response body is incomplete` };
}

/**
 * Describes an error response. One from a proxy or an HTTP component does not show whether the call ran.
 * @param {string} origin
 * @param {{ status: number, headers: Headers }} response
 * @param {Uint8Array} body
 * @returns {Failure}
 */
export function fromResponse(origin, { status, headers }, body) {
  const type = mediaType(headers);
  const failure = type === "application/problem+json" ? fromProblem(origin, status, DECODER.decode(body)) : undefined;
  if (failure !== undefined) return failure;
  const excerpt = type === "text/plain" ? DECODER.decode(body.subarray(0, EXCERPT_BYTES_MAX)).trim() : "";
  const ending = status === 200 ? " without the headers of a node" : " without a problem document";
  const detail = `${origin}: status ${status}${excerpt ? `: ${excerpt}` : ending}`;
  return { code: "bad-answer", detail, executed: "unknown", retryable: false, status };
}

/**
 * Describes a problem document. Returns undefined if it is not one of a node.
 * @param {string} origin
 * @param {number} status
 * @param {string} text
 * @returns {Failure | undefined}
 */
export function fromProblem(origin, status, text) {
  const { code, detail, title, executed, retryable, epoch } = parseJson(text) ?? {};
  if (!["no", "rolled-back", "unknown"].includes(executed) || typeof retryable !== "boolean" || !code) return undefined;
  const failure = { code, detail: detail ?? title ?? "", executed, retryable, status, epoch: epoch || undefined };
  // A wrong URL can cause these errors, so they name it.
  if (["wrong-cluster", "unauthenticated", "unknown-workload"].includes(code)) failure.detail = `${origin}: ${failure.detail}`;
  // Another URL may belong to the right cluster.
  if (code === "wrong-cluster") failure.retryable = true;
  return failure;
}

/**
 * Returns the delay that `retry-after` requests, in milliseconds.
 * @param {Headers} headers
 */
export function retryAfter(headers) {
  const seconds = headers.get("retry-after") ?? "";
  return /^[0-9]+$/.test(seconds) ? Number(seconds) * 1000 : 0;
}

/** @param {Headers} headers */
export function mediaType(headers) {
  return headers.get("content-type")?.split(";")[0].trim();
}

/** @param {string} text */
function parseJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
