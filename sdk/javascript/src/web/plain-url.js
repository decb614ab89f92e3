// Parses and edits ordinary HTTP URLs with the engine's native functions. The full parser is interpreted, and takes
// several microseconds per character. Each function returns undefined where that parser is needed.

import { memoize } from "./memoize.js";
import { toUsvString } from "./webidl.js";

/** @typedef {Readonly<{ origin: string, protocol: string, username: string, password: string, host: string, hostname: string, port: string }>} Site */

/**
 * @typedef {object} PlainUrl It is never modified.
 * @property {string} href
 * @property {Site} site
 * @property {string} pathname
 * @property {string} search Unlike in `URL`, it is "?" for an empty query.
 * @property {string} hash Unlike in `URL`, it is "#" for an empty fragment.
 */

const OCTET = "(?:25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)";
/** A name that needs no IDNA processing and cannot be read as a number, or a canonical IPv4 address. */
const HOSTNAME = `(?!.*xn--)(?:(?:[a-z0-9_-]+\\.)*[a-z][a-z0-9_-]*|(?:${OCTET}\\.){3}${OCTET})`;
const ORIGIN = new RegExp(`^(https?:)//((${HOSTNAME})(?::([1-9]\\d*))?)$`);
const PORT_MAX = 65_535;
/** The first index at which the path can start. */
const PATH_START_MIN = "http://a".length;

/** A path and query that need no change. For speed, it also rejects some segments that only start like a dot segment. */
const NORMAL_TARGET = /(?:\/(?!\.|%2[eE])[!$-.0-;=@-[\]_a-z~]*)+(?:\?[!$-&(-;=?-~]*)?$/y;
/** Dot segments, backslashes, and the characters on which versions of the standard disagree. */
const UNUSUAL_PATH = /[\\^|]|\/(?:\.|%2e){1,2}(?:\/|$)/i;
const IGNORED_CHARACTER = /[\t\n\r]/;
/** The standard's percent-encode sets. */
const ESCAPED_IN_PATH = /[^!$-;=@-_a-z|~]+/g;
const ESCAPED_IN_QUERY = /[^!$-;=?-~]+/g;
const ESCAPED_IN_FRAGMENT = /[^!#-;=?-_a-~]+/g;

const siteOf = memoize((origin) => {
  const [, protocol, host = "", hostname = "", port = ""] = ORIGIN.exec(origin) ?? [];
  if (protocol === undefined || port === (protocol === "http:" ? "80" : "443") || Number(port) > PORT_MAX) return null;
  return /** @type {Site} */ ({ origin, protocol, username: "", password: "", host, hostname, port });
});

/** @type {PlainUrl | undefined} A request's URL is usually parsed again by the handler. */
let latest;

/**
 * @param {string} text
 * @returns {PlainUrl | undefined}
 */
export function plainUrl(text) {
  if (latest?.href === text) return latest;
  const pathStart = text.indexOf("/", PATH_START_MIN);
  const site = pathStart < 0 ? null : siteOf(text.slice(0, pathStart));
  NORMAL_TARGET.lastIndex = pathStart;
  if (site === null || !NORMAL_TARGET.test(text)) return normalize(text);
  const queryStart = text.indexOf("?", pathStart);
  if (queryStart < 0) return (latest = { href: text, site, pathname: text.slice(pathStart), search: "", hash: "" });
  return (latest = { href: text, site, pathname: text.slice(pathStart, queryStart), search: text.slice(queryStart), hash: "" });
}

/** @param {string} text */
function normalize(text) {
  if (!text.startsWith("http") || text.charCodeAt(text.length - 1) <= 0x20) return undefined;
  const hashStart = indexOrEnd(text, "#", 0, text.length);
  const queryStart = indexOrEnd(text, "?", 0, hashStart);
  const pathStart = indexOrEnd(text, "/", PATH_START_MIN, queryStart);
  const site = siteOf(text.slice(0, pathStart));
  if (site === null || IGNORED_CHARACTER.test(text)) return undefined;
  return compose(site, escapePath(text.slice(pathStart, queryStart)), escapeQuery(text.slice(queryStart, hashStart)), escapeFragment(text.slice(hashStart)));
}

/** @type {(text: string, character: string, start: number, end: number) => number} */
function indexOrEnd(text, character, start, end) {
  const index = text.indexOf(character, start);
  return index < 0 || index > end ? end : index;
}

/** @type {(site: Site | null, pathname: string | undefined, search: string, hash: string) => PlainUrl | undefined} */
function compose(site, pathname, search, hash) {
  if (site === null || pathname === undefined) return undefined;
  return { href: `${site.origin}${pathname}${search}${hash}`, site, pathname, search, hash };
}

/** @type {(text: string, characters: RegExp) => string} */
const escape = (text, characters) => (text === "" ? "" : toUsvString(text).replace(characters, encodeURIComponent));

/** @param {string} path */
function escapePath(path) {
  const absolute = path[0] === "/" ? path : `/${path}`;
  return UNUSUAL_PATH.test(absolute) ? undefined : escape(absolute, ESCAPED_IN_PATH);
}

/** @param {string} query */
const escapeQuery = (query) => escape(query, ESCAPED_IN_QUERY).replaceAll("'", "%27");

/** @param {string} fragment */
const escapeFragment = (fragment) => escape(fragment, ESCAPED_IN_FRAGMENT);

/**
 * @param {string} reference
 * @param {PlainUrl} base
 */
export function resolvePlainUrl(reference, { site, pathname }) {
  if (reference[0] === "/") return plainUrl(reference[1] === "/" ? site.protocol + reference : site.origin + reference);
  if (reference[0] === "?") return plainUrl(site.origin + pathname + reference);
  // A reference with a colon may have a scheme.
  if (reference.includes(":") || !/^\w/.test(reference)) return plainUrl(reference);
  return plainUrl(site.origin + pathname.slice(0, pathname.lastIndexOf("/") + 1) + reference);
}

/**
 * Returns a URL with a part replaced, as the setter of that name would leave it.
 *
 * @param {PlainUrl} url
 * @param {string} name
 * @param {string} value
 */
export function editPlainUrl({ site, pathname, search, hash }, name, value) {
  if (IGNORED_CHARACTER.test(value)) return undefined;
  if (name === "pathname") return compose(site, escapePath(value), search, hash);
  if (name === "search") return compose(site, pathname, escapeQuery(withPrefix("?", value)), hash);
  if (name === "hash") return compose(site, pathname, search, escapeFragment(withPrefix("#", value)));
  return compose(editSite(site, name, value), pathname, search, hash);
}

/** @type {(prefix: string, value: string) => string} */
const withPrefix = (prefix, value) => (value === "" || value[0] === prefix ? value : prefix + value);

/** @type {(site: Site, name: string, value: string) => Site | null} */
function editSite({ protocol, host, hostname, port }, name, value) {
  if (name === "protocol") return siteOf(`${value.endsWith(":") ? value : `${value}:`}//${host}`);
  if (name === "port") return siteOf(`${protocol}//${hostname}${value && `:${value}`}`);
  if (name !== "host" && name !== "hostname") return null;
  if (!value.includes(":")) return siteOf(`${protocol}//${value}${port && `:${port}`}`);
  return name === "host" ? siteOf(`${protocol}//${value}`) : null;
}
