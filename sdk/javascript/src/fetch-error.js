// A request to another host that has got no response.

/** What to do about a cause, by its name in wasi:http. */
const ADVICE = {
  "HTTP-request-denied": ({ host }) => `no grant allows it. Deploy with --grant http:${host}, or add "http:${host}" to grants in shardloom.toml`,
  "destination-IP-prohibited": () => "components cannot connect to cluster machines, even with a grant",
  "connection-limit-reached": () => "timed out waiting for a request slot: read or cancel each response body, or raise the node's limits.outgoing_requests_max",
};

/** A TypeError, as the standard says. `code` is the cause in wasi:http. One that is not caught is a response of 502. */
export class FetchError extends TypeError {
  /** Of the address only the origin is told: paths and queries have secrets. */
  constructor(url, code, words = ADVICE[code]?.(url)) {
    super(`the request to ${url.origin} failed (${code})${words ? `: ${words}` : ""}`);
    this.code = code;
  }
}
