// A minimal client for classes on a node, which follows the calling convention and adds no retries.

import { on, once } from "node:events";

import { WebSocket } from "ws";

/** Milliseconds to wait for a reply or a message. */
const WAIT_MS = 30_000;
const TAGS = { 400: "invalid", 403: "forbidden", 404: "not-found", 409: "conflict", 422: "failed", 500: "trap", 504: "timeout" };

/**
 * @param {string} url
 * @param {Record<string, string>} params
 */
async function connect(url, params) {
  const socket = new WebSocket(`${url.replace("http", "ws")}?${new URLSearchParams(params)}`);
  const messages = on(socket, "message", { close: ["close"] });
  const closed = new Promise((resolve) => socket.on("close", (code, reason) => resolve({ code, reason: String(reason) })));
  await once(socket, "open");
  /** @type {<T>(promise: Promise<T>) => Promise<T>} */
  const inTime = (promise) => Promise.race([promise, once(AbortSignal.timeout(WAIT_MS), "abort").then(() => Promise.reject(new Error("the socket is silent")))]);
  return {
    send: async (/** @type {string | Uint8Array} */ data) => socket.send(data),
    close: () => (socket.close(1000), inTime(closed)),
    closed: () => inTime(closed),
    async next() {
      const { done, value } = await inTime(messages.next());
      if (done) throw new Error(`the socket has closed: ${JSON.stringify(await closed)}`);
      return value[1] ? new Uint8Array(value[0]) : String(value[0]);
    },
  };
}

/**
 * Returns a stub. Its errors have a `tag`, and its `$connect(params)` opens a WebSocket.
 *
 * @param {string} url The object's URL under `/v1/call`.
 * @param {Record<string, string>} [headers]
 */
export function remoteObject(url, headers = {}) {
  /** @type {(method: string, values: unknown[]) => Promise<unknown>} */
  async function call(method, values) {
    const body = JSON.stringify(values.slice(0, values.findLastIndex((value) => value !== undefined) + 1));
    const response = await fetch(`${url}?method=${method}`, { method: "POST", headers, body, signal: AbortSignal.timeout(WAIT_MS) });
    const text = await response.text();
    if (!response.ok) throw Object.assign(new Error(text), { tag: TAGS[response.status] });
    return text === "" ? undefined : JSON.parse(text);
  }
  return new Proxy({}, { get: (_, name) => (name === "$connect" ? (params) => connect(url, params) : (...values) => call(name, values)) });
}
