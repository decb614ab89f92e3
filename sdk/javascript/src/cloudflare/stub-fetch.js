// A stub's `fetch`, with its signals, redirects and upgrades.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { firstValue, removePairs } from "../header-pairs.js";
import { REDIRECTS_MAX, redirectsToGet } from "../redirects.js";
import { Request, partsOfRequest } from "../web/request.js";
import { BODILESS, REDIRECTS, asFetched, responseOfParts } from "../web/response.js";
import { URL } from "../web/url.js";
import { decodedContent } from "./content-encoding.js";
import { requestScope } from "./request-scope.js";
import { unsupported } from "./unsupported.js";
import { isUpgrade, upgradeResponse } from "./upgrade.js";
import { ForwardedSocket } from "./websocket.js";
import { encodeHttpMessage, takeBody } from "./wire.js";

/** @import { Response } from "../web/response.js" */
/** @import { Channel } from "./channel.js" */
/** @import { Message, RequestHead } from "./wire.js" */

const NO_BYTES = new Uint8Array();
/** @type {[string, string][]} */
const NO_CACHE = [["cache-control", "no-cache"], ["pragma", "no-cache"]];

/**
 * Returns the URL without its fragment.
 *
 * @param {string} url
 */
function addressOf(url) {
  if (!url.startsWith("http")) throw new TypeError(`Fetch API cannot load: ${url}`);
  const end = url.indexOf("#");
  return end === -1 ? url : url.slice(0, end);
}

/** @param {RequestHead} head Its URL is normalized. */
const withoutCredentials = (head) => ({ ...head, url: head.url.replace(/^(\w+:\/\/)[^/]*@/, "$1") });

/**
 * Unlike the standard, workerd keeps the cookies and the content's headers.
 *
 * @type {(head: RequestHead, status: number, location: string) => RequestHead}
 */
function redirect(head, status, location) {
  const url = new URL(location, head.url);
  const headers = head.headers.slice();
  if (manifest.compatibility.stripsAuthorization && url.origin !== new URL(head.url).origin) removePairs(headers, "authorization");
  return { ...head, url: addressOf(url.href), method: redirectsToGet(status, head.method) ? "GET" : head.method, headers };
}

/** The requests of one `fetch`. */
class Exchange {
  #redirects = 0;

  /**
   * @param {Channel} channel
   * @param {import("../web/request.js").RequestParts} request
   * @param {ReturnType<typeof takeBody>} body
   */
  constructor(channel, request, body) {
    this.channel = channel;
    this.request = request;
    this.body = body;
  }

  /** @type {(head: RequestHead) => Promise<Response>} */
  send(head) {
    this.request.signal?.throwIfAborted();
    const hasLength = firstValue(head.headers, "content-length") !== undefined;
    // As on workerd, a request with a length has a body, even if the length is wrong.
    const body = this.body ?? (hasLength ? NO_BYTES : null);
    let sent = head.url.includes("@") ? withoutCredentials(head) : head;
    if (!hasLength && body instanceof Uint8Array) sent = { ...sent, headers: [...head.headers, ["content-length", `${body.length}`]] };
    // Awaiting the body here would let a later call of the stub overtake this one.
    const message = body instanceof Promise ? body.then((bytes) => encodeHttpMessage(sent, bytes ?? NO_BYTES)) : encodeHttpMessage(sent, body);
    return /** @type {Promise<Response>} */ (this.channel.send("fetch", message, (reply) => this.#receive(head, reply)));
  }

  /** @type {(head: RequestHead, reply: Message) => Response | Promise<Response>} */
  #receive(head, { head: { status, statusText, headers }, body }) {
    const location = this.request.redirect !== "manual" && REDIRECTS.includes(status) ? firstValue(headers, "location") : undefined;
    if (location === undefined) {
      const hasBody = head.method !== "HEAD" && (body !== null || !BODILESS.includes(status));
      const content = hasBody ? decodedContent(body ?? NO_BYTES, headers) : null;
      return asFetched(responseOfParts(status, headers, content, statusText), head.url, this.#redirects > 0);
    }
    const canRepeat = this.body === null || this.request.body?.isRepeatable;
    if (!canRepeat && status !== 303) throw new TypeError("received a redirect, but a streamed body cannot be sent again");
    if (redirectsToGet(status, head.method)) this.body = null;
    if (this.#redirects++ === REDIRECTS_MAX) throw new TypeError("Too many redirects.");
    return this.send(redirect(head, status, location));
  }
}

/**
 * An abort ends only the wait. A call that has been sent still runs.
 *
 * @type {(response: Promise<Response>, signal: import("../web/abort.js").AbortSignal) => Promise<Response>}
 */
function untilAborted(response, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener("abort", abort);
    response.then(resolve, reject).then(() => signal.removeEventListener("abort", abort));
  });
}

/** @type {(channel: Channel, head: RequestHead) => Response} */
function forwardSocket({ key }, head) {
  const scope = requestScope();
  if (scope === undefined) throw unsupported("WebSockets between Durable Objects", "forward the client's upgrade request from the Worker");
  if (!isUpgrade(partsOfRequest(scope.request).headers)) throw unsupported("WebSockets from a Worker to an object", "forward a client's upgrade request");
  return upgradeResponse({ status: 101, webSocket: new ForwardedSocket(key, head) });
}

/**
 * @param {Channel} channel
 * @param {unknown} input
 * @param {Record<string, unknown>} [init]
 * @returns {Promise<Response>}
 */
export function fetchObject(channel, input, init) {
  try {
    const request = input instanceof Request && init === undefined ? input : new Request(input, init);
    const parts = partsOfRequest(request);
    const head = { name: channel.name, url: addressOf(parts.url), method: parts.method, headers: parts.headers.slice(), cf: parts.cf };
    if (parts.cache !== undefined) head.headers.push(...NO_CACHE.filter(([name]) => firstValue(head.headers, name) === undefined));
    if (isUpgrade(head.headers)) return Promise.resolve(forwardSocket(channel, head));
    const response = new Exchange(channel, parts, parts.body && (takeBody(request) ?? NO_BYTES)).send(head);
    return parts.signal === undefined ? response : untilAborted(response, parts.signal);
  } catch (error) {
    return Promise.reject(error);
  }
}
