// Runs a Worker's default export as a gateway.

/// <reference path="../manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { incomingRequest } from "../../incoming-request.js";
import { log } from "../../log.js";
import { report } from "../../mistake.js";
import { handlerOf } from "../../wasi-http.js";
import { Response } from "../../web/response.js";
import { env, exports } from "../bindings.js";
import { withActualEncoding } from "../content-encoding.js";
import { RequestScope } from "../request-scope.js";
import { unsupported, unsupportedFunction } from "../unsupported.js";
import { ForwardedSocket } from "../websocket.js";
import { fileSource } from "./assets.js";

/** @import { Content } from "../../chunks.js" */
/** @import { IncomingHead } from "../../incoming-request.js" */
/** @import { Request } from "../../web/request.js" */

const PROTOCOL = "sec-websocket-protocol";
const abort = unsupportedFunction("ctx.abort");
/** There is no origin server to pass a request to. */
const passThroughOnException = () => {};

/**
 * Converts a 101 response to the node's instruction to connect the client to the object.
 *
 * @param {Request} request
 * @param {Response} response
 */
function forward(request, response) {
  const socket = Reflect.get(response, "webSocket");
  if (!(socket instanceof ForwardedSocket)) throw unsupported("WebSockets that end in the Worker", "accept the socket in a Durable Object");
  if (response.headers.has("set-cookie")) log.warn?.("Shardloom does not support set-cookie in a WebSocket handshake: the cookie was not sent");
  const protocol = response.headers.get(PROTOCOL) ?? request.headers.get(PROTOCOL)?.split(",")[0]?.trim();
  const handshake = encodeURIComponent(JSON.stringify({ ...socket.head, protocol }));
  const target = `/v1/call/${manifest.workload}/${encodeURIComponent(socket.key)}?handshake=${handshake}`;
  return new Response(null, { status: 204, headers: { "shardloom-forward": target, "shardloom-subject": "" } });
}

/** @param {any} worker An object with a `fetch` method, or a subclass of `WorkerEntrypoint`. */
export function serveWorker(worker) {
  const isClass = typeof worker === "function" && typeof worker.prototype?.fetch === "function";
  if (!isClass && typeof worker?.fetch !== "function") {
    if (manifest.crons === undefined) throw new TypeError("the Worker's default export has no fetch handler, and the Wrangler file has no triggers.crons");
    return serveWorker({ fetch: () => Promise.reject(new Error("Handler does not export a fetch() function.")) });
  }

  /** @type {(head: IncomingHead, content: Content, waitUntil: (task: unknown) => void) => Promise<Response>} */
  async function respond(head, content, waitUntil) {
    const request = incomingRequest(head, content, "manual");
    const scope = new RequestScope(request, waitUntil);
    const ctx = { waitUntil, passThroughOnException, exports, props: {}, abort };
    try {
      const response = await (isClass ? new worker(ctx, env).fetch(request) : worker.fetch(request, env, ctx));
      if (!(response instanceof Response)) throw new TypeError("the Worker's fetch handler did not return a Response");
      if (response.status === 101) return forward(request, response);
      const result = withActualEncoding(fileSource === undefined ? response : await fileSource.finish(response));
      return result instanceof Promise ? await result : result;
    } catch (error) {
      report("uncaught exception", error);
      return new Response("Internal Server Error", { status: 500 });
    } finally {
      scope.noteResponse();
    }
  }
  return handlerOf(respond, { isWorker: true });
}
