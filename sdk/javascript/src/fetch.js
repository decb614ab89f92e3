// HTTP components for frameworks that are built on the Fetch API, such as Hono.

import { incomingRequest } from "./incoming-request.js";
import { handlerOf } from "./wasi-http.js";
import { "process.env" as env } from "./web/env.js";

/** Creates the component's export: `export const handler = serveFetch(app.fetch)`. Both bodies are streamed. */
export function serveFetch(answer) {
  return handlerOf((head, content, waitUntil) => {
    // There is no origin server to pass a request to.
    return answer(incomingRequest(head, content), env, { waitUntil, passThroughOnException() {} });
  });
}
