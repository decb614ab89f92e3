// Converts the request of an HTTP component to the global `Request`.

import { Body } from "./web/body.js";
import { headersOfPairs } from "./web/headers.js";
import { Request } from "./web/request.js";

/** @typedef {{ method: string, scheme?: string, authority?: string, target: string, headers: [string, string][] }} IncomingHead */

/**
 * @param {IncomingHead} head
 * @param {import("./chunks.js").ChunkSource} content
 * @param {string} [redirect] The redirect mode, which applies if the handler forwards the request.
 */
export function incomingRequest({ method, scheme = "http", authority, target, headers: pairs }, content, redirect) {
  const headers = headersOfPairs(pairs);
  const hasBody = method !== "GET" && method !== "HEAD" && headers.get("content-length") !== "0";
  return new Request(`${scheme}://${authority || "localhost"}${target}`, { method, headers, redirect, body: hasBody ? new Body(content) : null });
}
