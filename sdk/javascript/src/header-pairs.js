// Headers as lists of pairs.

/** Headers that the host sets itself, and rejects from a component. */
export const HOP_BY_HOP = [
  "connection",
  "host",
  "http2-settings",
  "keep-alive",
  "proxy-authenticate",
  "proxy-authorization",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
];

/**
 * @param {Iterable<[string, string]> | Record<string, string>} headers Pairs, a `Headers`, a `Map` or a plain object.
 * @returns {[string, string][]}
 */
export function headerPairs(headers) {
  return Symbol.iterator in headers ? [...headers] : Object.entries(headers);
}
