import type { Handler } from "wasi:http/handler@0.3.0";

/**
 * Makes the component's export of a function from a request to a response, both as `fetch` has them:
 * `export const handler = serveFetch(app.fetch)`, where `app` is of Hono or of another framework of this kind.
 * With `--stream`, both bodies are streamed. As in Cloudflare Workers, `env` holds the configuration values, and
 * `context.waitUntil(promise)` keeps the call running until the promise settles.
 */
// The types of the web are not of every project.
export function serveFetch(fetch: (request: any, env: any, context: any) => unknown): Handler;
