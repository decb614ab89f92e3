// HTTP components for frameworks that are built on the Fetch API, such as Hono.

import { handlerOf } from "./wasi-http.js";
import { Body } from "./web/body.js";
import { "process.env" as env } from "./web/env.js";
import { headersOfPairs } from "./web/headers.js";
import { Request } from "./web/request.js";

/** Creates the component's export: `export const handler = serveFetch(app.fetch)`. Both bodies are streamed. */
export function serveFetch(answer) {
  return handlerOf(({ method, scheme = "http", authority, target, headers: pairs }, content, waitUntil) => {
    const headers = headersOfPairs(pairs);
    const hasBody = method !== "GET" && method !== "HEAD" && headers.get("content-length") !== "0";
    const request = new Request(`${scheme}://${authority || "localhost"}${target}`, { method, headers, body: hasBody ? new Body(content) : null });
    // There is no origin server to pass a request to.
    return answer(request, env, { waitUntil, passThroughOnException() {} });
  });
}
