// The global `Response`.

import { encode } from "../utf8.js";
import { Body, extractBody, includeBody } from "./body.js";
import { Headers, cloneHeaders, headersOfPairs } from "./headers.js";
import { URL } from "./url.js";
import { defineInterface, toByteString, toDictionary } from "./webidl.js";

/** @typedef {{ status?: unknown, statusText?: unknown, headers?: unknown }} ResponseInit */

/** Statuses whose responses have no body. */
export const BODILESS = [204, 205, 304];
export const REDIRECTS = [301, 302, 303, 307, 308];

/** @type {(response: Response) => Body | null} */
let bodyOf;

/**
 * Marks a response as the result of `fetch`.
 *
 * @type {(response: Response, url: string, redirected: boolean) => Response}
 */
export let asFetched;

export class Response {
  #head = { status: 200, statusText: "", type: "default", url: "", redirected: false };
  /** @type {Headers} */
  #headers;
  /** @type {Body | null} */
  #body = null;

  static {
    bodyOf = (response) => response.#body;
    asFetched = (response, url, redirected) => {
      Object.assign(response.#head, { type: "basic", url, redirected });
      return response;
    };
  }

  /**
   * @param {unknown} [body]
   * @param {ResponseInit} [init]
   */
  constructor(body = null, init = undefined) {
    const { headers, status: given = 200, statusText = "" } = toDictionary(init);
    const status = Number(given) & 0xffff;
    if (status < 200 || status > 599) throw new RangeError(`${given} is not a valid response status`);
    this.#head.status = status;
    this.#head.statusText = toByteString(statusText);
    if (/[^\t -~\x80-\xff]/.test(this.#head.statusText)) throw new TypeError("statusText must not contain control characters");
    this.#headers = new Headers(headers);
    if (body === null) return;
    if (BODILESS.includes(status)) throw new TypeError(`a ${status} response cannot have a body`);
    this.#body = extractBody(body, this.#headers);
  }

  static error() {
    const response = new Response();
    Object.assign(response.#head, { status: 0, type: "error" });
    response.#headers = headersOfPairs([], true);
    return response;
  }

  /**
   * @param {unknown} value
   * @param {ResponseInit} [init]
   */
  static json(value, init = undefined) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
    const response = new Response(new Body(encode(text)), init);
    if (!response.#headers.has("content-type")) response.#headers.set("content-type", "application/json");
    return response;
  }

  /** @param {unknown} url An absolute URL, or a path. There is no base URL to resolve a path against, so it is sent as it is. */
  static redirect(url, status = 302) {
    const location = /^\/[!-~]*$/.test(`${url}`) ? `${url}` : new URL(`${url}`).href;
    if (!REDIRECTS.includes(Number(status))) throw new RangeError(`${status} is not a redirect status`);
    const response = new Response(null, { status });
    response.#headers = headersOfPairs([["location", location]], true);
    return response;
  }

  get type() {
    return this.#head.type;
  }

  get url() {
    return this.#head.url;
  }

  get redirected() {
    return this.#head.redirected;
  }

  get status() {
    return this.#head.status;
  }

  get ok() {
    return this.#head.status >= 200 && this.#head.status < 300;
  }

  get statusText() {
    return this.#head.statusText;
  }

  get headers() {
    return this.#headers;
  }

  clone() {
    const copy = new Response();
    copy.#body = this.#body?.clone() ?? null;
    copy.#head = { ...this.#head };
    copy.#headers = cloneHeaders(this.#headers);
    return copy;
  }
}

includeBody(Response, bodyOf);
defineInterface(Response, "Response");
