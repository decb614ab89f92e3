// WebSocket handshakes. The standard `Response` has neither the status 101 nor `webSocket`.

import { firstValue } from "../header-pairs.js";
import { Response } from "../web/response.js";

/** @param {[string, string][]} headers Those of a request. */
export const isUpgrade = (headers) => firstValue(headers, "upgrade")?.toLowerCase() === "websocket";

/** @param {import("../web/response.js").ResponseInit} init */
export function upgradeResponse({ status, headers, webSocket }) {
  if (status !== 101) throw new RangeError("Responses with a WebSocket must have status code 101.");
  return Object.defineProperties(new Response(null, { headers, statusText: "Switching Protocols" }), {
    status: { value: 101 },
    ok: { value: false },
    webSocket: { value: webSocket },
  });
}
