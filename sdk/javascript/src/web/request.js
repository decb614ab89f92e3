// The global `Request`.

import { AbortSignal } from "./abort.js";
import { Body, extractBody, includeBody } from "./body.js";
import { workerd } from "./dialect.js";
import { TOKEN, headersOfPairs, pairsOfInit } from "./headers.js";
import { memoize } from "./memoize.js";
import { plainUrl } from "./plain-url.js";
import { URL } from "./url.js";
import { INTERNAL, defineInterface, toDictionary, toEnum } from "./webidl.js";

/** @import { Content } from "../chunks.js" */
/** @import { Headers, Pairs } from "./headers.js" */
/** @typedef {Readonly<Record<string, unknown>> & { signal?: AbortSignal | undefined }} Options Only those that were given. */
/** @typedef {Body & { isRepeatable?: true }} RequestBody It is repeatable if the program has passed its whole content. */

/**
 * @typedef {object} RequestParts
 * @property {string} url
 * @property {string} method
 * @property {Pairs} headers The request's own list.
 * @property {RequestBody | null} body Its method `take` consumes it, and returns text or a `Content`.
 * @property {string} redirect
 * @property {AbortSignal | undefined} signal Undefined if nothing can abort the request.
 * @property {unknown} cache Undefined unless it was given.
 * @property {unknown} cf
 */

/** The options that have a fixed set of values, with the default first. Only `cache` and `redirect` have an effect on a server. */
const ENUMS = Object.entries({
  cache: ["default", "no-store", "reload", "no-cache", "force-cache", "only-if-cached"],
  credentials: ["same-origin", "omit", "include"],
  duplex: ["half"],
  mode: ["cors", "same-origin", "no-cors"],
  priority: ["auto", "high", "low"],
  redirect: ["follow", "error", "manual"],
  referrerPolicy: [
    "",
    "no-referrer",
    "no-referrer-when-downgrade",
    "same-origin",
    "origin",
    "strict-origin",
    "origin-when-cross-origin",
    "strict-origin-when-cross-origin",
    "unsafe-url",
  ],
});

/** @type {Record<string, unknown>} */
const DEFAULTS = {
  ...Object.fromEntries(ENUMS.map(([name, [first]]) => [name, first])),
  destination: "",
  integrity: "",
  isHistoryNavigation: false,
  isReloadNavigation: false,
  keepalive: false,
  referrer: "about:client",
};

/** @type {Options} */
const NO_OPTIONS = {};
/** @type {Options} */
const MANUAL_REDIRECT = { redirect: "manual" };
/** @type {Pairs} The placeholder until an instance gets its own list. */
const NO_PAIRS = [];
/** @type {WeakMap<Request, AbortSignal>} Few requests are asked for their signal, and a field would slow down all of them. */
const signals = new WeakMap();

/** @type {(request: Request) => Body | null} */
export let bodyOfRequest;
/** @type {(request: Request) => unknown} Returns the option `cf`, which only Cloudflare's API exposes. */
export let cfOf;
/** @type {(request: Request) => RequestParts} Does not consume the body. */
export let partsOfRequest;

/**
 * Creates a request from valid parts, and takes ownership of them. The URL is normalized when it is first read.
 *
 * @type {(url: string, method: string, pairs: Pairs, content: string | Content | null, redirect?: string, cf?: unknown) => Request}
 */
export let requestOfParts;

export class Request {
  #url = "";
  #isNormalized = false;
  #method = "GET";
  #pairs = NO_PAIRS;
  /** @type {RequestBody | null} */
  #body = null;
  #options = NO_OPTIONS;
  /** On workerd, the headers of such a request are immutable. */
  #isReceived = false;
  /** @type {Headers | undefined} */
  #headers;

  static {
    bodyOfRequest = (request) => request.#body;
    cfOf = (request) => request.#options.cf;
    partsOfRequest = (request) => {
      const { redirect = "follow", signal, cache, cf } = request.#options;
      return { url: request.url, method: request.#method, headers: request.#pairs, body: request.#body, redirect: /** @type {string} */ (redirect), signal, cache, cf };
    };
    requestOfParts = (url, method, pairs, content, redirect, cf) => {
      const request = new Request(INTERNAL);
      request.#url = url;
      request.#method = method;
      request.#pairs = pairs;
      request.#isReceived = true;
      if (content !== null) request.#body = new Body(content);
      if (redirect === "manual" && cf === undefined) request.#options = MANUAL_REDIRECT;
      else if (redirect !== undefined || cf !== undefined) request.#options = { redirect, cf };
      return request;
    };
    for (const [name, fallback] of Object.entries(DEFAULTS).filter(([name]) => name !== "priority")) {
      Object.defineProperty(this.prototype, name, {
        configurable: true,
        /** @this {Request} */
        get() {
          return this.#options[name] ?? (workerd && name === "cache" ? undefined : fallback);
        },
      });
    }
  }

  /**
   * @param {unknown} input
   * @param {Record<string, unknown>} [options]
   */
  constructor(input, options = undefined) {
    if (input === INTERNAL) return;
    const init = toDictionary(options);
    const other = input instanceof Request ? input : undefined;
    this.#url = other ? other.#url : urlOf(input);
    this.#isNormalized = other ? other.#isNormalized : true;
    if (other) this.#options = other.#options;
    if (options !== undefined) this.#options = optionsOf(init, this.#options);
    const method = init.method === undefined ? (other ? other.#method : "GET") : methodOf(init.method);
    if (this.#options.mode === "no-cors" && !/^(GET|HEAD|POST)$/.test(method)) throw new TypeError(`no-cors does not allow ${method}`);
    this.#method = method;
    const { headers, body } = init;
    this.#pairs = headers === undefined ? (other ? other.#pairs.slice() : []) : pairsOfInit(headers);
    const hasOwnBody = body !== undefined && body !== null;
    const inherited = other && !(workerd && body === null) ? other.#body : null;
    if (!hasOwnBody && inherited === null) return;
    if (method === "GET" || method === "HEAD") {
      // On workerd, a received request with a length has a body, whatever its method, and can be copied.
      const isCopy = init instanceof Request || (!hasOwnBody && init.method === undefined);
      if (!workerd || !isCopy) throw new TypeError(`a ${method} request cannot have a body`);
    }
    this.#body = hasOwnBody ? extractBody(body, this.#pairs) : /** @type {Body} */ (inherited).transfer();
    const source = !hasOwnBody ? inherited : #body in init ? init.#body : null;
    if (source ? source.isRepeatable : this.#body.stream === undefined) this.#body.isRepeatable = true;
  }

  get url() {
    if (!this.#isNormalized) {
      this.#url = urlOf(this.#url);
      this.#isNormalized = true;
    }
    return this.#url;
  }

  get method() {
    return this.#method;
  }

  get headers() {
    return (this.#headers ??= headersOfPairs(this.#pairs, this.#isReceived && workerd !== undefined));
  }

  get signal() {
    const source = this.#options.signal;
    if (!signals.has(this)) signals.set(this, source === undefined ? new AbortSignal(INTERNAL) : AbortSignal.any([source]));
    return /** @type {AbortSignal} */ (signals.get(this));
  }

  clone() {
    const copy = requestOfParts(this.#url, this.#method, this.#pairs.slice(), null);
    copy.#isNormalized = this.#isNormalized;
    copy.#isReceived = this.#isReceived;
    copy.#options = this.#options;
    copy.#body = this.#body?.clone() ?? null;
    if (copy.#body && this.#body?.isRepeatable) copy.#body.isRepeatable = true;
    return copy;
  }
}

/** @param {unknown} input */
function urlOf(input) {
  const text = `${input}`;
  const plain = plainUrl(text);
  if (plain) return plain.href;
  const url = URL.parse(text);
  if (url === null) throw new TypeError("a request needs a valid absolute URL, such as https://example.com/path");
  const hasCredentials = Reflect.get(url, "username") !== "" || Reflect.get(url, "password") !== "";
  if (hasCredentials && !workerd) throw new TypeError("the URL must not contain credentials: use the authorization header");
  return url.href;
}

const methodOf = memoize((method) => {
  if (workerd) return workerd.methodOf(method);
  if (!TOKEN.test(method) || /^(connect|trace|track)$/i.test(method)) throw new TypeError(`${JSON.stringify(method)} is not an allowed method`);
  // The standard leaves out PATCH, but servers accept it only in upper case.
  return /^(delete|get|head|options|patch|post|put)$/i.test(method) ? method.toUpperCase() : method;
});

/**
 * @param {Record<string, unknown>} init
 * @param {Options} inherited
 * @returns {Options}
 */
function optionsOf(init, inherited) {
  /** @type {Record<string, unknown>} */
  const options = inherited === NO_OPTIONS ? {} : { ...inherited };
  if (workerd) workerd.addRequestOptions(options, init);
  else addStandardOptions(options, init);
  const { signal } = init;
  if (signal !== undefined) {
    if (signal !== null && !(signal instanceof AbortSignal)) throw new TypeError("signal must be an AbortSignal");
    options.signal = signal ?? undefined;
  }
  if (init.cf !== undefined) options.cf = init.cf;
  return options;
}

/** @type {(options: Record<string, unknown>, init: Record<string, unknown>) => void} */
function addStandardOptions(options, init) {
  for (let index = 0, entry; (entry = ENUMS[index]); index++) {
    const value = init[entry[0]];
    if (value !== undefined) options[entry[0]] = toEnum(entry[0], value, entry[1]);
  }
  if (init.window !== undefined && init.window !== null) throw new TypeError("window must be null");
  if (init.integrity !== undefined) options.integrity = `${init.integrity}`;
  if (init.keepalive !== undefined) options.keepalive = Boolean(init.keepalive);
  if (init.referrer !== undefined) options.referrer = init.referrer === "" ? "" : new URL(`${init.referrer}`).href;
  if (options.cache === "only-if-cached" && options.mode !== "same-origin") throw new TypeError("only-if-cached requires the mode same-origin");
}

includeBody(Request, bodyOfRequest);
defineInterface(Request, "Request");
