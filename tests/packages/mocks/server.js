// An HTTP server on a loopback address that records its requests.

import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

/** @typedef {{ method: string, path: string, headers: import("node:http").IncomingHttpHeaders, body: string, abortedAt?: number }} Recorded */
/** @typedef {import("node:http").ServerResponse} Response */

/** @param {(request: Recorded, response: Response) => unknown} respond */
export async function startMock(respond) {
  /** @type {Recorded[]} */
  const requests = [];
  const server = createServer({ noDelay: true }, async (incoming, response) => {
    const request = { method: incoming.method, path: incoming.url, headers: incoming.headers, body: await text(incoming) };
    requests.push(request);
    response.on("close", () => response.writableEnded || (request.abortedAt = performance.now()));
    await respond(request, response);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address();
  return {
    requests,
    port,
    url: `http://127.0.0.1:${port}`,
    /** The flags of `shardloom deploy` that let a workload reach this server. */
    grant: ["--grant", `http:127.0.0.1:${port}`],
    stop() {
      server.close();
      server.closeAllConnections();
    },
  };
}

/**
 * @param {Response} response
 * @param {number} status
 * @param {unknown} value
 * @param {Record<string, string>} [headers]
 */
export function sendJson(response, status, value, headers = {}) {
  response.writeHead(status, { "content-type": "application/json", ...headers }).end(JSON.stringify(value));
}
