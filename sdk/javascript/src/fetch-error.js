// A request to another host that has got no response.

/** What to do about a cause, by its name in wasi:http. */
const ADVICE = {
  "HTTP-request-denied": ({ host }) => `no grant allows it. Deploy with --grant http:${host}, or add "http:${host}" to grants in shardloom.toml. The grant http:public allows every public host`,
  "destination-IP-prohibited": ({ host }) =>
    "no grant reaches a cluster machine, unless the node has http.loopback_grants for local mocks. " +
    `Any private address also needs the exact grant http:${host}, because http:public and http:*.DOMAIN reach only public addresses`,
  "connection-limit-reached": () => "timed out waiting for a request slot: read or cancel each response body, or raise the node's limits.outgoing_requests_max",
};

/** The Node.js error code of each network failure, by its name in wasi:http. Retrying does not fix the other failures. */
const NETWORK_CODES = {
  "DNS-error": "ENOTFOUND",
  "DNS-timeout": "ETIMEDOUT",
  "destination-not-found": "ENOTFOUND",
  "destination-unavailable": "EHOSTUNREACH",
  "destination-IP-unroutable": "ENETUNREACH",
  "connection-refused": "ECONNREFUSED",
  "connection-terminated": "ECONNRESET",
  "connection-timeout": "ETIMEDOUT",
  "connection-read-timeout": "ETIMEDOUT",
  "connection-write-timeout": "ETIMEDOUT",
  "TLS-protocol-error": "EPROTO",
  "HTTP-protocol-error": "UND_ERR_SOCKET",
  "HTTP-response-incomplete": "ECONNRESET",
  "HTTP-response-timeout": "ETIMEDOUT",
};

/** A TypeError, as the standard says. `code` is the cause in wasi:http. One that is not caught is a response of 502. */
export class FetchError extends TypeError {
  /** Of the address only the origin is told: paths and queries have secrets. */
  constructor(url, code, words = ADVICE[code]?.(url)) {
    const detail = words ? `: ${words}` : "";
    const message = `the request to ${url.origin} failed (${code})${detail}`;
    if (code in NETWORK_CODES) {
      // Packages recognize a network failure by Chrome's message (`p-retry`, `axios`) or by Node.js's code in the cause (`ai`).
      super(`Failed to fetch (${url.origin}: ${code}${detail})`, { cause: Object.assign(new Error(message), { code: NETWORK_CODES[code] }) });
    } else {
      super(message);
    }
    this.code = code;
  }
}
