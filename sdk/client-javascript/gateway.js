// The client inside a gateway. The node routes and retries these requests itself. `gateway.d.ts` has the types.

import { encodeArguments } from "./arguments.js";
import { fromNetworkError, fromResponse, toError } from "./errors.js";
import { objectProxy } from "./object.js";
import { rejectUnknown } from "./options.js";
import { percentEncode, toHeaders } from "./text.js";
import { innerTarget, pairsOf } from "./urls.js";

export { BadCall, CallError, Conflict, Failed, GuestFault, InDoubt, Invalid, NotFound, Refused, Unavailable } from "./errors.js";

/** @import { ForwardOptions, GatewayCallOptions, GatewayObjectOptions } from "./gateway.js" */

const ORIGIN = "http://shardloom.internal";
const DECODER = new TextDecoder();

/**
 * @param {string} workload
 * @param {string} key
 * @param {GatewayObjectOptions} options
 */
export function object(workload, key, options = {}) {
  if (typeof options !== "object") throw new TypeError("pass the subject as an option: object(workload, key, { subject })");
  const { subject } = options;
  /** @type {import("./object.js").Target} */
  const target = {
    workload,
    key,
    call: (method, body, own) => send(innerTarget(workload, key, method), body, own),
    client: {
      ask: (_workload, _key, method = "", own = {}) => send(innerTarget(workload, key, method), undefined, { ...own, subject }),
      connect: rejectConnection,
      follow: rejectConnection,
    },
    isRetriedByNode: true,
  };
  return objectProxy(target, options);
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
  const headers = { "shardloom-forward": innerTarget(workload, key, method, query), "shardloom-subject": encodeSubject(subject) };
  return new Response(null, { headers });
}

/**
 * Sends a call, or a query if there is no body.
 * @param {string} target
 * @param {string | undefined} body
 * @param {GatewayCallOptions} options
 */
async function send(target, body, { subject, idempotencyKey, timeout, headers: own, signal, ...unknown }) {
  rejectUnknown(unknown);
  const headers = toHeaders(own, idempotencyKey);
  headers.set("shardloom-subject", encodeSubject(subject));
  if (timeout !== undefined && timeout < Infinity) headers.set("shardloom-timeout-ms", String(Math.ceil(timeout)));
  let response;
  let content;
  try {
    response = await fetch(ORIGIN + target, { method: body === undefined ? "GET" : "POST", headers, body, signal, redirect: "manual" });
    content = new Uint8Array(await response.arrayBuffer());
  } catch (cause) {
    signal?.throwIfAborted();
    if (Object(cause).code !== "HTTP-request-denied") throw toError({ ...fromNetworkError(ORIGIN, cause, true), idempotencyKey, cause }, true, 1);
    const detail = 'only a gateway can call objects this way: set key_from = "none" in shardloom.toml';
    throw toError({ code: "forbidden", detail, executed: "no", retryable: false }, false, 1);
  }
  if (response.status === 200) return { body: content, json: () => JSON.parse(DECODER.decode(content)), tries: 1 };
  const failure = fromResponse(ORIGIN, response, content);
  throw toError({ ...failure, idempotencyKey }, failure.executed === "unknown", 1);
}

/**
 * Rejects other types, because `null` would otherwise become a logged-in user named "null".
 * @param {unknown} subject
 */
function encodeSubject(subject = "") {
  if (typeof subject !== "string") throw new TypeError("the subject must be a string, or undefined for an anonymous visitor");
  return percentEncode("subject", subject);
}

/** @returns {never} */
function rejectConnection() {
  throw new TypeError("a gateway cannot hold a socket or subscription: return forward(request, workload, key) instead");
}
