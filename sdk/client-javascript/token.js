// The `token` option: obtains the bearer token for each attempt of one call, feed or WebSocket.

/** @typedef {import("./client.js").Token} Token */

export class TokenSource {
  #token;
  #wasRejected = false;

  /**
   * @param {Token | undefined} token
   * @param {Headers} headers The request's own headers. An `authorization` header overrides the token.
   */
  constructor(token, headers) {
    this.#token = headers.has("authorization") ? undefined : token;
  }

  /**
   * Returns the token for the next attempt, if there is one.
   * @param {number} timeout Milliseconds to wait for the token function.
   * @param {AbortSignal} [signal]
   * @returns {Promise<string | undefined>}
   */
  async get(timeout, signal) {
    const source = this.#token;
    if (source === undefined) return undefined;
    const token = typeof source === "function" ? await within(source(), timeout, signal) : source;
    // Checked here, because the errors of `Headers` and `WebSocket` would quote the token.
    if (typeof token !== "string" || !/^[!-~]+$/.test(token)) {
      throw new TypeError("the token must be a non-empty string of printable ASCII characters without spaces");
    }
    return token;
  }

  /** Records that the token was rejected. Returns true if the request should be retried with a fresh one. */
  rejected() {
    const shouldRetry = typeof this.#token === "function" && !this.#wasRejected;
    this.#wasRejected = true;
    return shouldRetry;
  }

  /** Records that the token was accepted, so that the next rejection is retried again. */
  accepted() {
    this.#wasRejected = false;
  }
}

/** The token function did not return in time. */
export class TokenTimeout extends Error {}

/**
 * Describes a token function that threw or timed out.
 * @param {unknown} cause
 * @returns {import("./errors.js").Failure}
 */
export function tokenFailure(cause) {
  const detail = `cannot get a token: ${cause instanceof Error ? cause.message : cause}`;
  return { code: "no-token", detail, executed: "no", retryable: true, cause };
}

/**
 * Returns a copy of the headers that includes the token.
 * @param {Headers} headers
 * @param {string | undefined} token
 */
export function withToken(headers, token) {
  const copy = new Headers(headers);
  if (token !== undefined) copy.set("authorization", `Bearer ${token}`);
  return copy;
}

/**
 * @param {string | Promise<string>} token
 * @param {number} timeout
 * @param {AbortSignal} [signal]
 * @returns {Promise<string>}
 */
async function within(token, timeout, signal) {
  /** @type {(reason: unknown) => void} */
  let reject = () => {};
  const abort = () => reject(signal?.reason);
  const timer = setTimeout(() => reject(new TokenTimeout("the token function timed out")), timeout);
  signal?.addEventListener("abort", abort);
  try {
    return await Promise.race([token, new Promise((_, fail) => (reject = fail))]);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}
