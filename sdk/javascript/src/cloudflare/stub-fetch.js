// A stub's `fetch`, with its signals, redirects and upgrades.

import { firstValue } from "../header-pairs.js";
import { BODY_HEADERS, CREDENTIAL_HEADERS, REDIRECTS_MAX, redirectsToGet } from "../redirects.js";
import { Request, partsOfRequest } from "../web/request.js";
import { REDIRECTS, asFetched, responseOfParts } from "../web/response.js";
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

/** @type {(head: RequestHead, status: number, location: string) => RequestHead} */
function redirect(head, status, location) {
  const url = new URL(location, head.url);
  const isGet = redirectsToGet(status, head.method);
  const removed = [...(isGet ? BODY_HEADERS : []), ...(url.origin === new URL(head.url).origin ? [] : CREDENTIAL_HEADERS)];
  return { ...head, url: url.href, method: isGet ? "GET" : head.method, headers: head.headers.filter(([name]) => !removed.includes(name)) };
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
    const body = head.method === "GET" ? null : this.body;
    // Awaiting the body here would let a later call of the stub overtake this one.
    const message = body instanceof Promise ? body.then((bytes) => encodeHttpMessage(head, bytes)) : encodeHttpMessage(head, body);
    return /** @type {Promise<Response>} */ (this.channel.send("fetch", message, (reply) => this.#receive(head, reply)));
  }

  /** @type {(head: RequestHead, reply: Message) => Response | Promise<Response>} */
  #receive(head, { head: { status, statusText, headers }, body }) {
    const mode = this.request.redirect;
    const location = mode !== "manual" && REDIRECTS.includes(status) ? firstValue(headers, "location") : undefined;
    if (location === undefined) return asFetched(responseOfParts(status, headers, body && decodedContent(body, headers), statusText), head.url, this.#redirects > 0);
    if (mode === "error") throw new TypeError('received a redirect, but `redirect` is "error"');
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
    const head = { name: channel.name, url: parts.url, method: parts.method, headers: parts.headers.slice(), cf: parts.cf };
    if (isUpgrade(head.headers)) return Promise.resolve(forwardSocket(channel, head));
    const response = new Exchange(channel, parts, parts.body && takeBody(request)).send(head);
    return parts.signal === undefined ? response : untilAborted(response, parts.signal);
  } catch (error) {
    return Promise.reject(error);
  }
}
