// The client inside a gateway. The node routes and retries these requests itself. `gateway.d.ts` has the types.

/// <reference lib="es2024.string" />
/// <reference path="./guest.d.ts" />

import { PLAIN_CALL, callObject, decode } from "@shardloom/guest/inner-call";

import { encodeArguments } from "./arguments.js";
import { fromProblem, toError } from "./errors.js";
import { SUBSCRIPTION_OPTIONS, objectProxy } from "./object.js";
import { rejectUnknown } from "./options.js";
import { notUnicode, percentEncode, toHeaders } from "./text.js";
import { innerTarget, keysTarget, keyText, pairsOf } from "./urls.js";

export { BadCall, CallError, Conflict, Failed, GuestFault, InDoubt, Invalid, NotFound, Refused, Unavailable } from "./errors.js";

/** @import { ForwardOptions, GatewayCallOptions, GatewayObjectOptions, KeyPage, ListKeysOptions } from "./gateway.js" */

const ORIGIN = "http://shardloom.internal";
const KNOWN_OPTIONS = new Set(["subject", "idempotencyKey", "timeout", "headers", "signal", ...SUBSCRIPTION_OPTIONS]);
/** Matches a header value that needs no conversion. */
const PLAIN_VALUE = /^[!-~]+$/;
/** Precedes the last key in a cursor, so that the cursor of the empty key is truthy too. */
const CURSOR_PREFIX = "after:";

/** @typedef {import("./object.js").Target} Target */

class Reply {
  /** @param {Uint8Array} body */
  constructor(body) {
    this.body = body;
    this.tries = 1;
  }

  json() {
    return JSON.parse(decode(this.body) ?? "");
  }
}

/** @implements {Target} */
class InnerTarget {
  /**
   * @param {string} workload
   * @param {string} key
   * @param {string | undefined} subject
   */
  constructor(workload, key, subject) {
    this.workload = workload;
    this.key = key;
    this.subject = subject;
  }

  /** @returns {Target["client"]} */
  get client() {
    return {
      ask: (_workload, _key, method = "", own = {}) => this.call(method, undefined, { ...own, subject: this.subject }, undefined),
      connect: rejectConnection,
      follow: rejectConnection,
    };
  }

  /**
   * Sends a call, or a query if there is no body.
   * @param {string} method
   * @param {string | undefined} body
   * @param {GatewayCallOptions} options
   * @param {string | undefined} idempotencyKey
   */
  async call(method, body, options, idempotencyKey) {
    for (const name in options) if (!KNOWN_OPTIONS.has(name)) rejectUnknown({ [name]: true });
    const isPlain = body !== undefined && idempotencyKey === undefined && options.headers === undefined && options.timeout === undefined;
    const request = {
      workload: this.workload,
      key: checkUnicode("key", keyText(this.key)),
      method,
      subject: checkSubject(options.subject),
      options: isPlain ? PLAIN_CALL : { kind: body === undefined ? "query" : "call", headers: headersOf(options, idempotencyKey) },
      body: body ?? "",
      signal: options.signal,
    };
    try {
      return new Reply(await callObject(request));
    } catch (error) {
      options.signal?.throwIfAborted();
      throw Object(error).payload === undefined ? error : errorOf(Object(error).payload, idempotencyKey);
    }
  }
}

/**
 * @param {string} workload
 * @param {string} key
 * @param {GatewayObjectOptions} options
 */
export function object(workload, key, options = {}) {
  if (typeof options !== "object") throw new TypeError("pass the subject as an option: object(workload, key, { subject })");
  return objectProxy(new InnerTarget(workload, key, options.subject), options);
}

/**
 * @param {string} workload
 * @param {ListKeysOptions} options
 * @returns {Promise<KeyPage>}
 */
export async function listKeys(workload, { prefix = "", cursor, limit, signal, ...unknown } = {}) {
  rejectUnknown(unknown);
  if (typeof workload !== "string" || typeof prefix !== "string") throw new TypeError('listKeys needs strings, as in listKeys("room", { prefix: "acme/" })');
  if (cursor !== undefined && !(typeof cursor === "string" && cursor.startsWith(CURSOR_PREFIX))) {
    throw new TypeError("the cursor must be that of an earlier page, or undefined for the first page");
  }
  if (limit !== undefined && !(Number.isInteger(limit) && limit > 0)) throw new RangeError("the limit must be a positive integer");
  const target = keysTarget(workload, { prefix, after: cursor?.slice(CURSOR_PREFIX.length), limit });
  const response = await fetch(ORIGIN + target, { headers: { "shardloom-subject": "" }, signal: signal ?? null });
  if (!response.ok) throw errorOf({ status: response.status, body: new Uint8Array(await response.arrayBuffer()) }, undefined);
  const { keys, next } = /** @type {{ keys: string[], next: string | null }} */ (await response.json());
  return { keys, cursor: next === null ? undefined : CURSOR_PREFIX + next };
}

/**
 * @param {Request} request
 * @param {string} workload
 * @param {string} key
 * @param {ForwardOptions} options
 */
export function forward(request, workload, key, { subject, method = "", args = [], params } = {}) {
  if (typeof request?.headers?.get !== "function" || typeof workload !== "string" || typeof key !== "string") {
    throw new TypeError('forward needs a Request (`c.req.raw` in Hono), a workload and a key, as in forward(request, "chat", "lobby")');
  }
  const isSocket = request.headers.get("upgrade")?.toLowerCase() === "websocket";
  const isFeed = request.headers.get("accept")?.includes("text/event-stream");
  if (request.method !== "GET" || !(isSocket || isFeed)) {
    return new Response("expected a WebSocket handshake or a request for text/event-stream\n", { status: 400 });
  }
  const query = pairsOf(params);
  if (args.length > 0) {
    if (query.some(([name]) => name === "args")) throw new TypeError('the option `args` conflicts with the URL parameter "args"');
    query.push(["args", encodeArguments(method, args)]);
  }
  const headers = { "shardloom-forward": innerTarget(workload, key, method, query), "shardloom-subject": percentEncode("subject", checkSubject(subject)) };
  return new Response(null, { headers });
}

/**
 * @param {GatewayCallOptions} options
 * @param {string | undefined} idempotencyKey
 */
function headersOf({ headers: own, timeout }, idempotencyKey) {
  /** @type {Map<string, string>} */
  const headers = new Map();
  if (own === undefined && typeof idempotencyKey === "string" && PLAIN_VALUE.test(idempotencyKey)) headers.set("idempotency-key", idempotencyKey);
  else if (own !== undefined || idempotencyKey !== undefined) toHeaders(own, idempotencyKey).forEach((value, name) => headers.set(name, value));
  headers.delete("shardloom-subject");
  if (timeout !== undefined && timeout < Infinity) headers.set("shardloom-timeout-ms", String(Math.ceil(timeout)));
  return [...headers];
}

/**
 * @param {{ status: number, body: Uint8Array }} response
 * @param {string | undefined} idempotencyKey
 */
function errorOf({ status, body }, idempotencyKey) {
  const detail = `${ORIGIN}: status ${status} without a problem document`;
  const failure = fromProblem(ORIGIN, status, decode(body) ?? "") ?? { code: "bad-answer", detail, executed: "unknown", retryable: false, status };
  return toError({ ...failure, idempotencyKey }, failure.executed === "unknown", 1);
}

/**
 * The host would replace a lone surrogate, and so give two keys one object, or two subjects one identity.
 * @param {string} argument
 * @param {string} text
 */
function checkUnicode(argument, text) {
  if (text.isWellFormed()) return text;
  throw notUnicode(argument);
}

/**
 * Rejects other types, because `null` would otherwise become a logged-in user named "null".
 * @param {unknown} subject
 */
function checkSubject(subject = "") {
  if (typeof subject !== "string") throw new TypeError("the subject must be a string, or undefined for an anonymous visitor");
  return checkUnicode("subject", subject);
}

/** @returns {never} */
function rejectConnection() {
  throw new TypeError("a gateway cannot hold a socket or subscription: return forward(request, workload, key) instead");
}
