// A fast path for the URLs of requests. The full parser takes about a millisecond in QuickJS.

const OCTET = "(?:25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)";
/** A name that needs no IDNA processing and cannot be read as a number, or a canonical IPv4 address. */
const HOSTNAME = `(?![^/]*xn--)(?:(?:[a-z0-9-]+\\.)*[a-z][a-z0-9-]*|(?:${OCTET}\\.){3}${OCTET})`;
const PLAIN_URL = new RegExp(`^(https?:)//(${HOSTNAME}(?::([1-9]\\d*))?)(/[\\w.~%/:@,+=-]*)(\\?[\\w.~%/:@,+=&-]+)?$`);
const DOT_SEGMENT = /\/(?:\.|%2e)/i;

/**
 * Returns the parts of an HTTP URL that the parser would certainly leave unchanged, and otherwise undefined.
 *
 * @param {string} href
 */
export function plainUrl(href) {
  const match = PLAIN_URL.exec(href);
  if (match === null) return undefined;
  const [, protocol, host, port, pathname = "", search = ""] = match;
  if (port === "80" || port === "443" || Number(port) > 65_535 || DOT_SEGMENT.test(pathname)) return undefined;
  return { href, origin: `${protocol}//${host}`, protocol, host, pathname, search };
}
