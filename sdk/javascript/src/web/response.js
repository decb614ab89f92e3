// The global `Response`.

import { TAKE_PARTS } from "../chunks.js";
import { HOP_BY_HOP, removePairs } from "../header-pairs.js";
import { Body, extractBody, includeBody } from "./body.js";
import { workerd } from "./dialect.js";
import { headersOfPairs, pairsOfInit } from "./headers.js";
import { URL } from "./url.js";
import { defineInterface, toByteString, toDictionary } from "./webidl.js";

/** @import { Content, ResponseParts } from "../chunks.js" */
/** @import { Headers, Pairs } from "./headers.js" */
/** @typedef {Readonly<{ statusText: string | undefined, type: string, url: string, redirected: boolean, isImmutable: boolean }>} Details */
/** @typedef {{ status?: unknown, statusText?: unknown, headers?: unknown, webSocket?: unknown }} ResponseInit */

/** Statuses whose responses have no body. */
export const BODILESS = [204, 205, 304];
export const REDIRECTS = [301, 302, 303, 307, 308];

/** @type {Details} The properties that few responses change. */
const DEFAULT_DETAILS = { statusText: undefined, type: "default", url: "", redirected: false, isImmutable: false };
/** @type {Details} Those of most copies of a fetched response. */
const OK_DETAILS = { ...DEFAULT_DETAILS, statusText: "OK" };
/** @type {[string, string]} */
const JSON_TYPE = ["content-type", "application/json"];
/** The headers that `TAKE_PARTS` may remove. */
const TRANSPORT_HEADERS = new Set([...HOP_BY_HOP, "content-length"]);

/** @type {(response: Response) => Body | null} */
let bodyOf;
/** @type {(response: Response) => Pairs} Returns the response's own list, without creating its `Headers`. */
export let pairsOfResponse;
/** @type {(response: Response) => string | undefined} Returns the status text if there is one, which may be empty. */
export let givenStatusTextOf;

/**
 * Creates a response from valid parts, and takes ownership of them.
 *
 * @type {(status: number, pairs: Pairs, content: string | Content | null, statusText?: string) => Response}
 */
export let responseOfParts;

/**
 * Marks a response as the result of `fetch`.
 *
 * @type {(response: Response, url: string, redirected: boolean) => Response}
 */
export let asFetched;

export class Response {
  #status = 200;
  /** @type {Pairs} */
  #pairs;
  /** @type {Body | null} */
  #body = null;
  #details = DEFAULT_DETAILS;
  /** @type {Headers | undefined} */
  #headers;

  static {
    bodyOf = (response) => response.#body;
    pairsOfResponse = (response) => response.#pairs;
    givenStatusTextOf = (response) => response.#details.statusText;
    responseOfParts = (status, pairs, content, statusText) => {
      const response = new Response();
      response.#status = status;
      response.#pairs = pairs;
      if (content !== null) response.#body = new Body(content);
      if (statusText !== undefined) response.#details = { ...DEFAULT_DETAILS, statusText };
      return response;
    };
    asFetched = (response, url, redirected) => {
      const { statusText } = response.#details;
      if (workerd === undefined) response.#details = { statusText, type: "basic", url, redirected, isImmutable: false };
      else response.#details = { statusText: statusText ?? workerd.statusTextOf(response.#status), type: "default", url, redirected, isImmutable: true };
      return response;
    };
  }

  /**
   * @param {unknown} [body]
   * @param {ResponseInit} [init]
   */
  constructor(body = null, init = undefined) {
    if (init === undefined) {
      this.#pairs = [];
      if (body !== null) this.#body = extractBody(body, this.#pairs);
      return;
    }
    const given = toDictionary(init);
    const { headers, status } = given;
    const statusText = #details in given ? given.#details.statusText : given.statusText;
    this.#pairs = headers === undefined ? [] : pairsOfInit(headers);
    if (workerd !== undefined && given.webSocket) return workerd.upgradeResponse({ status, headers: this.#pairs, webSocket: given.webSocket });
    if (status !== undefined && status !== 200) this.#status = statusOf(status);
    if (statusText === "OK") this.#details = OK_DETAILS;
    else if (statusText !== undefined) this.#details = { ...DEFAULT_DETAILS, statusText: statusTextOf(statusText) };
    if (body === null) return;
    this.#body = bodyFor(this.#status, body, this.#pairs);
    // The length of another response does not apply to a stream that may have transformed its body.
    if (this.#body?.stream && init instanceof Response && init.#body?.stream !== body) removePairs(this.#pairs, "content-length");
  }

  static error() {
    const response = responseOfParts(0, [], null);
    response.#details = { ...DEFAULT_DETAILS, type: "error", isImmutable: true };
    return response;
  }

  /**
   * @param {unknown} value
   * @param {ResponseInit} [init]
   */
  static json(value, init = undefined) {
    // The standard rejects `undefined`, but programs for workerd pass it.
    const text = value === undefined ? "undefined" : JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
    const response = new Response(null, init);
    response.#body = bodyFor(response.#status, text, response.#pairs, JSON_TYPE);
    return response;
  }

  /** @param {unknown} url An absolute URL, or a path. There is no base URL to resolve a path against, so it is sent as it is. */
  static redirect(url, status = 302) {
    if (!REDIRECTS.includes(Number(status))) throw new RangeError(`${status} is not a redirect status`);
    const location = !workerd && /^\/[!-~]*$/.test(`${url}`) ? `${url}` : new URL(`${url}`).href;
    const response = responseOfParts(Number(status), [["location", location]], null);
    response.#details = { ...DEFAULT_DETAILS, isImmutable: true };
    return response;
  }

  get type() {
    return this.#details.type;
  }

  get url() {
    return this.#details.url;
  }

  get redirected() {
    return this.#details.redirected;
  }

  get status() {
    return this.#status;
  }

  get ok() {
    return this.#status >= 200 && this.#status < 300;
  }

  get statusText() {
    return this.#details.statusText ?? "";
  }

  get headers() {
    return (this.#headers ??= headersOfPairs(this.#pairs, this.#details.isImmutable));
  }

  clone() {
    const copy = responseOfParts(this.#status, this.#pairs.slice(), null);
    copy.#body = this.#body?.clone() ?? null;
    copy.#details = this.#details;
    return copy;
  }

  /** @returns {ResponseParts} */
  [TAKE_PARTS]() {
    const content = this.#body === null ? null : this.#body.take();
    const pairs = this.#pairs;
    /** @type {Pairs} */
    const headers = [];
    for (let index = 0, pair; (pair = pairs[index]); index++) {
      if (!TRANSPORT_HEADERS.has(pair[0]) || (pair[0] === "content-length" && keepsLength(pair[1], content))) headers.push(pair);
    }
    return { status: this.#status, headers, body: content ?? "" };
  }
}

/**
 * Consumes a body that is still text and is not empty. Returns undefined for any other.
 *
 * @param {Response} response
 */
export function takeText(response) {
  const body = bodyOf(response);
  return typeof body?.content === "string" && body.content !== "" && body.stream === undefined ? /** @type {string} */ (body.take()) : undefined;
}

/** @param {unknown} given */
function statusOf(given) {
  const status = Number(given) & 0xffff;
  if (status < 200 || status > 599) throw new RangeError(`${given} is not a valid response status`);
  return status;
}

/** @param {unknown} given */
function statusTextOf(given) {
  const text = `${given}`;
  if (/[^\t -~\x80-\uffff]/.test(text)) throw new TypeError("statusText must not contain control characters");
  return workerd ? text : toByteString(text);
}

/**
 * As on workerd, a status that allows no body accepts an empty one.
 *
 * @param {number} status
 * @param {unknown} init
 * @param {Pairs} pairs
 * @param {[string, string]} [textType]
 */
function bodyFor(status, init, pairs, textType) {
  if (status === 200 || !BODILESS.includes(status)) return extractBody(init, pairs, textType);
  if (!extractBody(init, []).isEmpty) throw new TypeError(`a ${status} response cannot have a body`);
  return null;
}

/**
 * A `content-length` that was copied from another response may be wrong. It is needed only for a stream, and where the
 * body is omitted, as in a response to HEAD.
 *
 * @param {string} length
 * @param {string | Content | null} content
 */
function keepsLength(length, content) {
  return content instanceof Uint8Array ? length === `${content.length}` : typeof content !== "string";
}

includeBody(Response, bodyOf);
defineInterface(Response, "Response");
