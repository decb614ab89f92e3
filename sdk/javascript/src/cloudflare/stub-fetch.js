// A stub's `fetch` for requests other than upgrades, with their signals and redirects.

import { BODY_HEADERS, CREDENTIAL_HEADERS, REDIRECTS_MAX, redirectsToGet } from "../redirects.js";
import { headersOfPairs, pairsOfHeaders } from "../web/headers.js";
import { cfOf } from "../web/request.js";
import { REDIRECTS, Response, asFetched } from "../web/response.js";
import { URL } from "../web/url.js";
import { encodeMessage, readBody } from "./wire.js";

/** @import { Request } from "../web/request.js" */
/** @import { RequestHead, decodeMessage } from "./wire.js" */
/** @typedef {(message: Promise<Uint8Array>) => Promise<ReturnType<typeof decodeMessage>>} Sender */

/** @type {(request: Request, name: string | undefined) => RequestHead} */
export const headOf = (request, name) => ({ name, url: request.url, method: request.method, headers: [...pairsOfHeaders(request.headers)], cf: cfOf(request) });

/** @type {(head: RequestHead, status: number, location: string) => RequestHead} */
function redirect(head, status, location) {
  const url = new URL(location, head.url);
  const isGet = redirectsToGet(status, head.method);
  const removed = [...(isGet ? BODY_HEADERS : []), ...(url.origin === new URL(head.url).origin ? [] : CREDENTIAL_HEADERS)];
  return { ...head, url: url.href, method: isGet ? "GET" : head.method, headers: head.headers.filter(([name]) => !removed.includes(name)) };
}

/** @type {(request: Request, head: RequestHead, send: Sender) => Promise<Response>} */
async function followRedirects(request, head, send) {
  const mode = Reflect.get(request, "redirect");
  // Awaiting the body here would let a later call of the stub overtake this one.
  const body = readBody(request);
  for (let count = 0; count <= REDIRECTS_MAX; count++) {
    request.signal.throwIfAborted();
    const reply = await send(body.then((bytes) => encodeMessage(head, head.method === "GET" ? null : bytes)));
    const response = new Response(reply.body, { ...reply.head, headers: headersOfPairs(reply.head.headers) });
    const location = REDIRECTS.includes(response.status) ? response.headers.get("location") : null;
    if (location === null || mode === "manual") return asFetched(response, head.url, count > 0);
    if (mode === "error") throw new TypeError('received a redirect, but `redirect` is "error"');
    head = redirect(head, response.status, location);
  }
  throw new TypeError("Too many redirects.");
}

/**
 * An abort ends only the wait. A call that has been sent still runs.
 *
 * @type {(request: Request, head: RequestHead, send: Sender) => Promise<Response>}
 */
export function fetchObject(request, head, send) {
  const { signal } = request;
  return new Promise((resolve, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    followRedirects(request, head, send).then(resolve, reject);
  });
}
