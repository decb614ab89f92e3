// Adds Cloudflare's globals, and its extensions of the standard ones. This runs before the program's modules.

import { setTimeout as delay } from "../node/timers/promises.js";
import { Request } from "../web/request.js";
import { Response } from "../web/response.js";
import { unsupportedFunction } from "./unsupported.js";
import { upgradeResponse } from "./upgrade.js";
import { CloseEvent, WebSocket, WebSocketPair, WebSocketRequestResponsePair } from "./websocket.js";

const GLOBALS = {
  CloseEvent,
  WebSocket,
  WebSocketPair,
  WebSocketRequestResponsePair,
  HTMLRewriter: unsupportedFunction("HTMLRewriter"),
  Response: new Proxy(Response, {
    construct: (Class, args, Subclass) => (args[1]?.webSocket ? upgradeResponse(args[1]) : Reflect.construct(Class, args, Subclass)),
  }),
  scheduler: {
    /** @type {(milliseconds: number, options?: {}) => Promise<unknown>} */
    wait: (milliseconds, options) => delay(milliseconds, undefined, options),
  },
};

for (const [name, value] of Object.entries(GLOBALS)) Object.defineProperty(globalThis, name, { value, configurable: true, writable: true });
Object.assign(Response.prototype, { constructor: GLOBALS.Response, webSocket: null });
Object.assign(Request.prototype, { cf: Object.freeze({}) });
