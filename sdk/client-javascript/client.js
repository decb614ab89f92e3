// Calls, asks and follows workloads of a Shardloom cluster over HTTP, through whichever node answers.
//
//     const client = new Client(["http://127.0.0.1:7080", "http://127.0.0.1:7090"]);
//     const reply = await client.call("inventory", "berlin", "show");
//
// A call is made again only where that is safe: what did not run may run; what may have run is asked for again only under
// an idempotency key, with which the cluster answers as it did the first time. All tries together end by the caller's
// deadline. It needs nothing but `fetch`. In browsers `fetch` does not tell a node that refuses from an answer that was
// lost, so there each counts as "may have run". A question writes nothing, so it is always safe to send again.

import { ClusterPin, withCluster } from "./cluster-pin.js";
import {
  forQuery,
  fromBodyError,
  fromNetworkError,
  fromResponse,
  isReply,
  isReplyDiscarded,
  isUrlFault,
  retryAfter,
  toError,
  trackConnectErrors,
} from "./errors.js";
import { Feed } from "./feed.js";
import { SUBSCRIPTION_OPTIONS, objectProxy, randomIdempotencyKey } from "./object.js";
import { checkBody, checkTimeout, rejectUnknown } from "./options.js";
import { OwnerWatch } from "./owner-watch.js";
import { sleep } from "./reconnect.js";
import { FALLBACK_MS_MIN, Router } from "./routing.js";
import { Socket } from "./socket.js";
import { idempotencyKeyOf, toHeaders } from "./text.js";
import { TokenSource, TokenTimeout, tokenFailure, withToken } from "./token.js";
import { callTarget, componentTarget, nodeOrigin, pathTarget } from "./urls.js";

export {
  BadCall,
  CallError,
  Conflict,
  Failed,
  GuestFault,
  InDoubt,
  Invalid,
  NotFound,
  Refused,
  Unavailable,
} from "./errors.js";
export { Feed, Socket };

/** Milliseconds that a call may take, all tries together, where the caller names no other. */
const TIMEOUT_MS = 10_000;
/** The node is given that part of what is left, so that its own word about the deadline still arrives. */
const NODE_SHARE = 0.9;
/** The wait before the n-th try anew is random, up to BACKOFF_MS * 2^n, and at most BACKOFF_MS_MAX. */
const BACKOFF_MS = 50;
const BACKOFF_MS_MAX = 1000;
/** With less than this left there is no other try: it could hardly end, and would leave doubt. */
const TRY_MS_MIN = 50;
/** The deadline of a call that uses the workload's timeout, which is at most 15 minutes. */
const WORKLOAD_TIMEOUT_MS_MAX = 15 * 60_000 + TIMEOUT_MS;
/** The default number of attempts, unless the list of nodes needs more. */
const TRIES_MAX = 8;
/** The longest delay that timers support. */
const TIMER_MS_MAX = 2 ** 31 - 1;
const EXPIRED = { code: "deadline-exceeded", detail: "the timeout expired before the call was sent", executed: "no", retryable: true };
const DECODER = new TextDecoder("utf-8", { fatal: true });

/** What the workload answered, and who it was. */
export class Reply {
  constructor(body, headers, tries) {
    this.body = body;
    this.headers = headers;
    this.tries = tries;
  }

  text() {
    return DECODER.decode(this.body);
  }

  json() {
    return JSON.parse(this.text());
  }

  get node() {
    return this.headers.get("shardloom-node") ?? undefined;
  }

  get shard() {
    return number(this.headers.get("shardloom-shard"));
  }

  get epoch() {
    return number(this.headers.get("shardloom-epoch"));
  }
}

/** Sends a call to its key's owner if possible, and otherwise to the current node, which changes when it fails. */
export class Client {
  #nodes;
  #triesMax;
  #token;
  #WebSocket;
  #router;
  #pin;
  #ownerWatches;
  #current = 0;

  constructor(servers, { triesMax, token, WebSocket, cluster, routing = "safe", ...unknown } = {}) {
    rejectUnknown(unknown);
    const origins = (typeof servers === "string" ? [servers] : [...servers]).map(nodeOrigin);
    this.#nodes = [...new Set(origins)];
    if (this.#nodes.length === 0) throw new TypeError("at least one node URL is required");
    // By default, there is an attempt for the owner and then one for each node.
    this.#triesMax = triesMax === undefined ? Math.max(TRIES_MAX, this.#nodes.length + 1) : triesMax;
    this.#token = token;
    this.#WebSocket = WebSocket;
    this.#router = new Router(this.#nodes, routing);
    this.#ownerWatches = this.#nodes.map((node) => new OwnerWatch(node));
    this.#pin = new ClusterPin(this.#nodes.length, cluster);
    if (origins.some((origin) => origin.startsWith("https:"))) trackConnectErrors();
  }

  object(workload, key, options = {}) {
    const call = (method, body, given, idempotencyKey) => {
      const callOptions = Object.entries(given).filter(([name]) => !SUBSCRIPTION_OPTIONS.includes(name));
      return this.#call(workload, key, method, body, { ...Object.fromEntries(callOptions), idempotencyKey });
    };
    return objectProxy({ client: this, workload, key, call, newIdempotencyKey: randomIdempotencyKey }, options);
  }

  async call(workload, key, method = "", body = "", { timeout = TIMEOUT_MS, ...options } = {}) {
    return this.#call(workload, key, method, body, { ...options, timeout });
  }

  #call(workload, key, method, body, { idempotencyKey: keyOption, timeout, headers = {}, signal, ...unknown }) {
    rejectUnknown(unknown);
    checkBody(body);
    const idempotencyKey = idempotencyKeyOf(keyOption);
    const sent = toHeaders(headers, idempotencyKey);
    const request = { method: "POST", body, headers: sent, signal };
    return this.#send({ workload, key, method }, request, timeout, idempotencyKey);
  }

  async ask(workload, key, method = "", { timeout = TIMEOUT_MS, headers = {}, signal } = {}) {
    const request = { method: "GET", headers: toHeaders(headers), cache: "no-store", signal };
    return this.#send({ workload, key, method }, request, timeout);
  }

  follow(workload, key, method = "", options = {}) {
    return new Feed(this.#endpoint(callTarget(workload, key, method, options.params)), options);
  }

  followPath(workload, path = "/", options = {}) {
    return new Feed(this.#endpoint(componentTarget(workload, path, options.params)), options);
  }

  connect(workload, key, method = "", options = {}) {
    return new Socket(this.#endpoint(callTarget(workload, key, method, options.params)), this.#WebSocket, options);
  }

  connectPath(workload, path = "/", options = {}) {
    return new Socket(this.#endpoint(componentTarget(workload, path, options.params)), this.#WebSocket, options);
  }

  followGateway(path, options = {}) {
    return new Feed(this.#endpoint(pathTarget("", path, options.params)), options);
  }

  connectGateway(path, options = {}) {
    return new Socket(this.#endpoint(pathTarget("", path, options.params)), this.#WebSocket, options);
  }

  #endpoint(target) {
    const nodes = [...this.#nodes.slice(this.#current), ...this.#nodes.slice(0, this.#current)];
    return { urls: nodes.map((node) => node + target), token: this.#token, pin: this.#pin };
  }

  /** Makes later calls avoid a node. */
  #leave(node) {
    if (this.#current === node) this.#current = (node + 1) % this.#nodes.length;
  }

  /** A signal's timeout counts like the `timeout` option. Another abort says nothing about the node, so it is probed. */
  async #leaveIfHung(node, reason) {
    if (this.#nodes.length === 1 || this.#current !== node) return;
    if (reason?.name === "TimeoutError" || (await this.#ownerWatches[node].probe())) this.#leave(node);
  }

  /** Without a timeout, the node applies the workload's timeout to each attempt. */
  async #send({ workload, key: givenKey, method }, request, timeout, idempotencyKey) {
    checkTimeout(timeout);
    const target = callTarget(workload, givenKey, method);
    const key = String(givenKey);
    const { signal } = request;
    const hasTimeout = timeout !== undefined;
    const deadline = performance.now() + Math.min(timeout ?? WORKLOAD_TIMEOUT_MS_MAX, TIMER_MS_MAX);
    let retryDeadline = hasTimeout ? deadline : performance.now() + TIMEOUT_MS;
    const isRepeatable = request.method === "GET" || idempotencyKey !== undefined;
    const canFallBack = isRepeatable && this.#triesMax > 1 && (!hasTimeout || timeout >= FALLBACK_MS_MIN);
    // The nodes that have not failed to respond to this call.
    let candidates = [...this.#nodes.keys()];
    let doubt = false;
    let refusals = 0;
    const tokens = new TokenSource(this.#token, request.headers);
    let token;
    let needsToken = true;
    let cluster;
    const failed = (failure, tries) => toError({ ...failure, idempotencyKey }, doubt, tries);
    for (let tries = 1; ; tries++) {
      signal?.throwIfAborted();
      if (timeout !== null && timeout <= 0) throw failed(EXPIRED, 0);
      try {
        if (needsToken) token = await tokens.get(retryDeadline - performance.now(), signal);
      } catch (error) {
        signal?.throwIfAborted();
        throw doubt || error instanceof TokenTimeout ? failed(tokenFailure(error), tries) : error;
      }
      const owner = tries === 1 ? this.#router.owner(workload, key, canFallBack) : undefined;
      const at = owner ?? this.#current;
      // A direct attempt bypasses the current node. If it fails, the failover starts from the current node.
      const isDirect = at !== this.#current;
      // Another cluster does not know the idempotency key of an attempt in doubt, and would run the call again.
      if (!doubt || cluster === undefined) cluster = this.#pin.id;
      const url = this.#nodes[at] + target;
      const authorized = { ...request, headers: withCluster(withToken(request.headers, token), url, cluster) };
      const alternatives = candidates.filter((node) => node !== at);
      // Abandoning a hung node helps only if the call can be repeated on another one.
      const failFast = canFallBack && tries < this.#triesMax && alternatives.length > 0;
      const watch = failFast ? this.#ownerWatches[at].watch() : undefined;
      const attempt = exchange(url, authorized, { deadline, hasTimeout, hung: watch?.signal, pin: this.#pin });
      const { reply, error: met, waitMin } = await attempt.finally(watch?.stop);
      if (reply) {
        const result = new Reply(reply.body, reply.headers, tries);
        this.#router.recordReply(workload, key, result);
        return result;
      }
      // A caller that always aborts early would otherwise never leave a hung node.
      if (signal?.aborted) {
        this.#router.forgetOwner(workload, key);
        void this.#leaveIfHung(at, signal.reason);
      }
      signal?.throwIfAborted();
      this.#router.recordFailure(at, met);
      if (isUrlFault(met) && met.code !== "bad-answer") candidates = alternatives;
      // Later calls avoid this node, even if this call cannot be retried. A dashboard's port returns 401.
      if (isUrlFault(met) || met.status === 401) this.#leave(at);
      // A long call can lose its connection or its owner at any time, and then needs time for its retries.
      const wasCutOff = met.executed === "unknown" && met.code !== "deadline-exceeded";
      if (!hasTimeout && wasCutOff) retryDeadline = Math.min(performance.now() + TIMEOUT_MS, deadline);
      const error = request.method === "GET" ? forQuery(met) : met;
      doubt ||= error.executed === "unknown";
      if (error.executed === "unknown") cluster ??= this.#pin.reportOf(this.#nodes[at]);
      // A node replays a stored reply only for the same credentials, so keep the token of an attempt in doubt.
      needsToken = !doubt || error.status === 401;
      const isSafe = error.executed !== "unknown" || idempotencyKey !== undefined;
      const mayHelp = error.status === 401 ? tokens.rejected() : error.executed === "unknown";
      const again = error.retryable || (isSafe && mayHelp && !isReplyDiscarded(error));
      if (!again || (!hasTimeout && error.code === "deadline-exceeded")) throw failed(error, tries);
      if (!isDirect) this.#current = (at + 1) % this.#nodes.length;
      const wasRefused = error.code === "unreachable" || error.code === "wrong-cluster";
      refusals = !isDirect && wasRefused ? refusals + 1 : 0;
      const left = retryDeadline - performance.now();
      let wait = Math.random() * Math.min(BACKOFF_MS * 2 ** tries, BACKOFF_MS_MAX, Math.max(left, 0));
      // Honour `retry-after` if there is time. That of a proxy does not apply to the untried URLs.
      const isBypassed = error.code === "bad-answer" && error.status !== 429 && tries < this.#nodes.length;
      if (waitMin < left && !isBypassed) wait = Math.max(wait, waitMin);
      // Another node may take the call at once; only after a whole round there is something to wait for.
      if (refusals > 0 && refusals < this.#nodes.length) wait = 0;
      if (isDirect && (wasRefused || error.status === undefined)) wait = 0;
      if (tries === this.#triesMax || wait >= left - TRY_MS_MIN) throw failed(error, tries);
      await sleep(wait, signal ?? new AbortController().signal);
    }
  }
}

/** Tries once: a reply, or an error and the milliseconds that the node wants to be left alone. */
async function exchange(url, request, { deadline, hasTimeout, hung, pin }) {
  const left = Math.max(1, Math.floor(deadline - performance.now()));
  if (hasTimeout) request.headers.set("shardloom-timeout-ms", String(Math.max(1, Math.floor(left * NODE_SHARE))));
  const { origin } = new URL(url);
  let response;
  let content;
  let mismatch;
  // `AbortSignal.any` would leak with a long-lived signal, and lets Node.js collect a timeout signal before it fires.
  const stop = new AbortController();
  const abort = ({ target }) => stop.abort(target.reason);
  const timer = setTimeout(() => stop.abort(new DOMException("The operation was aborted due to timeout", "TimeoutError")), left);
  const signals = [request.signal, hung].filter(Boolean);
  for (const signal of signals) signal.addEventListener("abort", abort);
  try {
    request.signal?.throwIfAborted();
    response = await fetch(url, { ...request, signal: stop.signal, redirect: "manual" });
    mismatch = pin.observe(origin, response);
    content = new Uint8Array(await response.arrayBuffer());
  } catch (error) {
    return { error: response ? fromBodyError(origin, error) : fromNetworkError(origin, error, false), waitMin: 0 };
  } finally {
    clearTimeout(timer);
    for (const signal of signals) signal.removeEventListener("abort", abort);
  }
  if (mismatch) return { error: mismatch, waitMin: 0 };
  if (isReply(response, content, pin.id !== undefined)) return { reply: { body: content, headers: response.headers } };
  return { error: fromResponse(origin, response, content), waitMin: retryAfter(response.headers) };
}

function number(text) {
  return text !== null && /^[0-9]+$/.test(text) ? Number(text) : undefined;
}

export { TextAssembler } from "./text-assembler.js";
