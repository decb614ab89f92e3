// Calls an object through the node. This bypasses `fetch`, which would parse the URL twice.

/// <reference path="../manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { currentCall } from "../../call.js";
import { readAll } from "../../chunks.js";
import { exchange } from "../../exchange.js";
import { RequestQueue } from "../../request-queue.js";
import { decode } from "../../utf8.js";

/** Nothing aborts these calls, and a real signal would retain their listeners. */
const signal = /** @type {AbortSignal} */ (/** @type {unknown} */ ({ addEventListener() {} }));

/** @param {string} key */
export const pathOf = (key) => `/v1/call/${manifest.workload}/${encodeURIComponent(key)}`;

/** @type {import("../request-scope.js").RequestScope["callObject"]} */
export async function callObject(key, method, content) {
  const call = /** @type {import("../../call.js").Call} */ (currentCall());
  const url = { protocol: "http:", host: "shardloom.internal", pathname: pathOf(key), search: `?method=${method}` };
  const headers = [["shardloom-subject", ""], ["content-length", content.length]];
  /** @type {(code: string, detail?: string) => Error} */
  const errorOf = (code, detail) => new Error(`the call to ${key} failed (${code})${detail ? `: ${detail}` : ""}`);

  return RequestQueue.of(call).request(signal, async () => {
    const response = await exchange(call, { method: "POST", url, headers, content, signal }, errorOf);
    const body = await readAll(response.body);
    if (response.status === 200) return body;
    const { code, detail, executed, retryable } = JSON.parse(decode(body) ?? "");
    throw Object.assign(errorOf(code, detail), { executed, retryable, overloaded: response.status === 429 || code === "overloaded" });
  });
}
