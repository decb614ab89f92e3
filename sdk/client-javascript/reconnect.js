// The reconnect policy that feeds and WebSockets share: node order, tokens and backoff.

import { forQuery, fromResponse, retryAfter, toError } from "./errors.js";
import { TokenSource, TokenTimeout, tokenFailure } from "./token.js";

/** Default idle timeout. A node sends a feed's ID every 15 s, and pings a WebSocket every 20 s. */
export const SILENCE_MS = 45_000;
/** A connection that stays open this long counts as healthy, which resets the backoff. */
export const HEALTHY_MS = 1000;
/** Maximum backoff before the first reconnect: short enough that a user hardly notices. It then doubles. */
const BACKOFF_MS = 200;
const BACKOFF_MS_MAX = 5000;
/** Maximum delay that a node or a proxy can request: a day. */
const RETRY_MS_MAX = 86_400_000;
/** The statuses with which a node or a proxy reports a temporary error. */
const TEMPORARY_STATUSES = new Set([429, 502, 503, 504]);
/** Workload errors that have one of those statuses, but are permanent. */
const PERMANENT_CODES = new Set(["guest-timeout", "no-response"]);

/**
 * The URL on each node, in the order in which to try them, and the client's token and cluster.
 * @typedef {{ urls: string[], token: import("./client.js").Token | undefined, pin: import("./cluster-pin.js").ClusterPin }} Endpoint
 */

/**
 * The result of one attempt, once its connection has failed or ended.
 * @typedef {object} Outcome
 * @property {import("./errors.js").Failure} failure
 * @property {boolean} [isPermanent]
 * @property {boolean} [wasOpen] Whether the node accepted the connection.
 * @property {boolean} [wasHealthy]
 * @property {number} [retryAfter] The delay that the server requested, in milliseconds.
 */

export class Reconnector {
  tries = 0;
  #failures = 0;
  #nextNode = 0;
  #urls;
  #tokens;
  #stopped;
  #silence;
  #onBreak;

  /**
   * @param {Endpoint} endpoint
   * @param {Headers} headers
   * @param {AbortSignal} stopped
   * @param {number} silence
   * @param {((error: any) => void) | undefined} onBreak
   */
  constructor({ urls, token }, headers, stopped, silence, onBreak) {
    this.#urls = urls;
    this.#tokens = new TokenSource(token, headers);
    this.#stopped = stopped;
    this.#silence = silence;
    this.#onBreak = onBreak;
  }

  /** Returns the URL and token for the next attempt, or undefined once stopped. */
  async nextAttempt() {
    while (!this.#stopped.aborted) {
      this.tries++;
      const url = this.#urls[this.#nextNode++ % this.#urls.length];
      try {
        const token = await this.#tokens.get(this.#silence, this.#stopped);
        if (!this.#stopped.aborted) return { url, token };
      } catch (error) {
        if (this.#stopped.aborted) break;
        // At first, an error is probably a bug. Later, the outage may have affected the token's issuer too.
        if (this.tries === 1 && !(error instanceof TokenTimeout)) throw error;
        await this.backOff({ failure: tokenFailure(error) });
      }
    }
    return undefined;
  }

  /**
   * Reports the end of an attempt and waits before the next one. Throws if the failure is permanent.
   * @param {Outcome} outcome
   */
  async backOff({ failure, isPermanent, wasOpen, wasHealthy, retryAfter = 0 }) {
    if (this.#stopped.aborted) return;
    if (wasOpen) this.#tokens.accepted();
    const error = toError(forQuery(failure), false, this.tries);
    const isUnauthenticated = failure.status === 401 || failure.code === "unauthenticated";
    if (isUnauthenticated ? !this.#tokens.rejected() : isPermanent) throw error;
    // A node that rejects a token is healthy, and the next one may not be.
    if (isUnauthenticated) this.#nextNode--;
    this.#onBreak?.(error);
    if (wasHealthy) this.#failures = 0;
    const half = Math.min(BACKOFF_MS * 2 ** this.#failures++, BACKOFF_MS_MAX) / 2;
    await sleep(Math.max(half, Math.min(retryAfter, RETRY_MS_MAX)) + Math.random() * half, this.#stopped);
  }
}

/**
 * Returns the outcome of an attempt that got an error response.
 * @param {string} origin
 * @param {{ status: number, headers: Headers }} response
 * @param {Uint8Array} body
 * @returns {Outcome}
 */
export function rejection(origin, response, body) {
  const failure = fromResponse(origin, response, body);
  if (failure.code === "wrong-cluster") return { failure };
  const isPermanent = !TEMPORARY_STATUSES.has(response.status) || PERMANENT_CODES.has(failure.code);
  return { failure, isPermanent, retryAfter: retryAfter(response.headers) };
}

/**
 * Waits for the given time, or until the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
  });
}
