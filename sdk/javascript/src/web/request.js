// The global `Request`.

import { AbortSignal } from "./abort.js";
import { extractBody, includeBody } from "./body.js";
import { Headers, TOKEN } from "./headers.js";
import { plainUrl } from "./plain-url.js";
import { URL } from "./url.js";
import { defineInterface, expectArguments, toDictionary, toEnum } from "./webidl.js";

/** @typedef {import("./body.js").Body} Body */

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

/** @type {(request: Request) => Body | null} */
let bodyOf;
/** @type {(request: Request) => unknown} Returns the option `cf`, which only Cloudflare's API exposes. */
export let cfOf;

export class Request {
  /** @type {string} */
  #url;
  /** @type {string} */
  #method;
  /** @type {Headers} */
  #headers;
  /** @type {Body | null} */
  #body = null;
  /** @type {Record<string, unknown>} */
  #options;
  /** @type {AbortSignal | undefined} */
  #signal;

  static {
    bodyOf = (request) => request.#body;
    cfOf = (request) => request.#options.cf;
    for (const name of Object.keys(DEFAULTS).filter((name) => name !== "priority")) {
      Object.defineProperty(this.prototype, name, {
        configurable: true,
        /** @this {Request} */
        get() {
          return this.#options[name];
        },
      });
    }
  }

  /**
   * @param {unknown} input
   * @param {Record<string, unknown>} [options]
   */
  constructor(input, options = undefined) {
    expectArguments(arguments.length, 1);
    const init = toDictionary(options);
    const other = input instanceof Request ? input : undefined;
    this.#url = other ? other.#url : urlOf(input);
    this.#options = optionsOf(init, other ? other.#options : DEFAULTS);
    this.#method = init.method === undefined ? (other ? other.#method : "GET") : methodOf(init.method);
    if (this.#options.mode === "no-cors" && !/^(GET|HEAD|POST)$/.test(this.#method)) throw new TypeError(`no-cors does not allow ${this.#method}`);
    this.#headers = new Headers(init.headers === undefined && other ? other.#headers : init.headers);
    const signal = init.signal === undefined && other ? other.#signal : init.signal;
    if (signal !== undefined && signal !== null) {
      if (!(signal instanceof AbortSignal)) throw new TypeError("signal must be an AbortSignal");
      this.#signal = AbortSignal.any([signal]);
    }
    const [given, inherited] = [init.body ?? null, other ? other.#body : null];
    if ((given ?? inherited) !== null && /^(GET|HEAD)$/.test(this.#method)) throw new TypeError(`a ${this.#method} request cannot have a body`);
    this.#body = given === null ? (inherited?.transfer() ?? null) : extractBody(given, this.#headers);
  }

  get url() {
    return this.#url;
  }

  get method() {
    return this.#method;
  }

  get headers() {
    return this.#headers;
  }

  get signal() {
    return (this.#signal ??= AbortSignal.any([]));
  }

  clone() {
    return new Request(this, { body: this.#body?.clone() });
  }
}

/** @param {unknown} input */
function urlOf(input) {
  const text = `${input}`;
  if (plainUrl(text)) return text;
  const url = URL.parse(text);
  if (url === null) throw new TypeError("a request needs a valid absolute URL, such as https://example.com/path");
  if (url.username !== "" || url.password !== "") throw new TypeError("the URL must not contain credentials: use the authorization header");
  return url.href;
}

/** @param {unknown} given */
function methodOf(given) {
  const method = `${given}`;
  if (!TOKEN.test(method) || /^(connect|trace|track)$/i.test(method)) throw new TypeError(`${JSON.stringify(method)} is not an allowed method`);
  // The standard leaves out PATCH, but servers accept it only in upper case.
  return /^(delete|get|head|options|patch|post|put)$/i.test(method) ? method.toUpperCase() : method;
}

/**
 * @param {Record<string, unknown>} init
 * @param {Record<string, unknown>} inherited
 */
function optionsOf(init, inherited) {
  const options = { ...inherited };
  for (const [name, cases] of ENUMS) if (init[name] !== undefined) options[name] = toEnum(name, init[name], cases);
  if (init.window !== undefined && init.window !== null) throw new TypeError("window must be null");
  if (init.cf !== undefined) options.cf = init.cf;
  if (init.integrity !== undefined) options.integrity = `${init.integrity}`;
  if (init.keepalive !== undefined) options.keepalive = Boolean(init.keepalive);
  if (init.referrer !== undefined) options.referrer = init.referrer === "" ? "" : new URL(`${init.referrer}`).href;
  if (options.cache === "only-if-cached" && options.mode !== "same-origin") throw new TypeError("only-if-cached requires the mode same-origin");
  return options;
}

includeBody(Request, bodyOf);
defineInterface(Request, "Request");
