// WebSocket handshakes. The standard `Response` has neither the status 101 nor `webSocket`.

import { Response } from "../web/response.js";

/** @param {import("../web/request.js").Request} request */
export const isUpgrade = (request) => request.headers.get("upgrade")?.toLowerCase() === "websocket";

/** @param {{ status?: unknown, headers?: unknown, webSocket: unknown }} init */
export function upgradeResponse({ status, headers, webSocket }) {
  if (status !== 101) throw new RangeError("Responses with a WebSocket must have status code 101.");
  return Object.defineProperties(new Response(null, { headers, statusText: "Switching Protocols" }), {
    status: { value: 101 },
    ok: { value: false },
    webSocket: { value: webSocket },
  });
}
