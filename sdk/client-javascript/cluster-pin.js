// Keeps a client in one cluster, even if one of its URLs belongs to another.

import { hasNodeHeaders, mediaType } from "./errors.js";

export const CLUSTER_HEADER = "shardloom-cluster";
/** The statuses of a WebSocket handshake, a reply and a refusal. A client stays with the URL that sent them. */
const FINAL = [101, 200, 400, 404, 409, 422];
/** The statuses that a proxy sends on behalf of a node. */
const PROXY_STATUSES = [401, 429, 502, 503, 504];
/** The start of each ID of `shardloom dev`, which is a new cluster after a restart. */
const DISPOSABLE = "00000000";
const NODE_TYPES = ["application/problem+json", "text/event-stream"];

export class ClusterPin {
  /** @type {string | undefined} The ID that requests carry, once it is known. */
  id;
  #isFixed;
  #nodeCount;
  /** @type {Map<string, string>} The ID that each origin reported last. */
  #reports = new Map();
  /** @type {Set<string>} */
  #warned = new Set();
  /** @type {Set<string>} The origins that did not answer their last subscription as a node. */
  #otherServers = new Set();

  /**
   * @param {number} nodeCount
   * @param {string | undefined} id
   */
  constructor(nodeCount, id) {
    this.id = id === undefined ? undefined : parseId(id);
    this.#isFixed = id !== undefined;
    this.#nodeCount = nodeCount;
  }

  /** @param {string} origin */
  reportOf(origin) {
    return this.#reports.get(origin);
  }

  /**
   * Records the cluster ID of a response. Returns a failure if another cluster has accepted the request.
   * @param {string} origin
   * @param {{ status: number, headers: Headers }} response
   * @returns {import("./errors.js").Failure | undefined}
   */
  observe(origin, { status, headers }) {
    const reported = headers.get(CLUSTER_HEADER);
    if (!reported) return undefined;
    this.#record(origin, status, reported);
    if (this.id === reported || !FINAL.includes(status)) return undefined;
    const detail = `${origin}: cluster ${reported} accepted a request for cluster ${this.id}; check the URL, and that proxies forward ${CLUSTER_HEADER}`;
    return { code: "wrong-cluster", detail, executed: "unknown", retryable: false };
  }

  /**
   * Like `observe`, for a feed or a WebSocket. Returns a failure if the next URL should be tried.
   * @param {string} origin
   * @param {{ status: number, headers: Headers }} response
   * @returns {import("./errors.js").Failure | undefined}
   */
  observeSubscription(origin, response) {
    const { status } = response;
    // Some proxies write their own handshake response.
    if (mayBeNode(response) || (status === 101 && !this.#isFixed)) {
      this.#otherServers.delete(origin);
      return this.observe(origin, response);
    }
    this.#otherServers.add(origin);
    // An error that most URLs return is probably meant for the application.
    if (status !== 101 && this.#otherServers.size * 2 > this.#nodeCount) return undefined;
    const detail = `${origin}: status ${status} without the headers of a node`;
    return { code: "bad-answer", detail, executed: "no", retryable: true };
  }

  /**
   * @param {string} origin
   * @param {number} status
   * @param {string} reported
   */
  #record(origin, status, reported) {
    this.#reports.set(origin, reported);
    if (FINAL.includes(status)) this.id ??= reported;
    if (this.id === undefined || this.id === reported) return;
    const votes = [...this.#reports.values()].filter((id) => id === reported).length;
    const areDisposable = this.id.startsWith(DISPOSABLE) && reported.startsWith(DISPOSABLE);
    if (areDisposable && !this.#isFixed && votes * 2 > this.#nodeCount) {
      console.warn(`shardloom: switching from cluster ${this.id} to ${reported}, which most URLs now report, including ${origin}`);
      this.id = reported;
      this.#warned.clear();
    } else if (!this.#warned.has(origin)) {
      this.#warned.add(origin);
      console.warn(`shardloom: skipping ${origin}, which belongs to cluster ${reported} instead of ${this.id}`);
    }
  }
}

/** @param {unknown} id */
function parseId(id) {
  const normalized = typeof id === "string" ? id.trim().toLowerCase() : "";
  if (/^[0-9a-f]{16}$/.test(normalized)) return normalized;
  throw new TypeError(`cluster must be the 16 hex digits that \`shardloom status\` shows, not ${JSON.stringify(id)}`);
}

/**
 * A feed or an error can lack the `shardloom-*` headers, for example behind a proxy.
 * @param {{ status: number, headers: Headers }} response
 */
function mayBeNode({ status, headers }) {
  return hasNodeHeaders(headers) || NODE_TYPES.includes(mediaType(headers) ?? "") || PROXY_STATUSES.includes(status);
}

/**
 * Returns the headers for a request that only this cluster may run.
 * @param {Headers} headers
 * @param {string} url
 * @param {string | undefined} id
 */
export function withCluster(headers, url, id) {
  if (id === undefined || hasWorkloadCors(url)) return headers;
  const copy = new Headers(headers);
  copy.set(CLUSTER_HEADER, id);
  return copy;
}

/**
 * Nodes allow every header in a cross-origin call. Components and gateways answer their own preflights, and may not.
 * @param {string} url
 */
function hasWorkloadCors(url) {
  const page = globalThis.location?.origin;
  if (page === undefined) return false;
  const { origin, pathname } = new URL(url);
  return origin !== page && !pathname.startsWith("/v1/call/");
}
