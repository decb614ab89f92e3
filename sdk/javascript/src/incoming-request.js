// Converts the request of an HTTP component to the global `Request`.

import { currentCall } from "./call.js";
import { firstValue } from "./header-pairs.js";
import { workerd } from "./web/dialect.js";
import { bodyOfRequest, requestOfParts } from "./web/request.js";

/**
 * @typedef {object} IncomingHead
 * @property {string} method
 * @property {string} origin As in "https://example.com".
 * @property {string} target The path and the query.
 * @property {import("./web/headers.js").Pairs} headers Validated by the host. The request takes ownership of the list.
 */

/** @type {(headers: IncomingHead["headers"], content: import("./chunks.js").Content) => boolean} */
function hasContent(headers, content) {
  if (content instanceof Uint8Array && content.length > 0) return true;
  // workerd has an empty body if the client has announced one.
  return firstValue(headers, "content-length") === "0" ? workerd !== undefined : !(content instanceof Uint8Array);
}

/**
 * @param {IncomingHead} head
 * @param {import("./chunks.js").Content} content
 * @param {string} [redirect] The redirect mode, which applies if the handler forwards the request.
 */
export function incomingRequest(head, content, redirect) {
  const { method, headers } = head;
  const hasBody = method !== "GET" && method !== "HEAD" && hasContent(headers, content);
  const request = requestOfParts(head.origin + head.target, method, headers, hasBody ? content : null, redirect);
  if (hasBody && content instanceof Uint8Array) bodyOfRequest(request)?.endWith(currentCall());
  return request;
}
