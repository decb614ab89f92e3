// Adds Cloudflare's globals, and its extensions of the standard ones. This runs before the program's modules.

import { md5 } from "@noble/hashes/legacy.js";
import manifest from "shardloom-cloudflare/manifest";

import { toView } from "../crypto/idl.js";
import { setTimeout as delay } from "../node/timers/promises.js";
import { crypto as webCrypto } from "../web/crypto.js";
import { followWorkerd } from "../web/dialect.js";
import { Headers } from "../web/headers.js";
import { Request, cfOf } from "../web/request.js";
import { Response } from "../web/response.js";
import { viewOf } from "../web/webidl.js";
import { FixedLengthStream, IdentityTransformStream } from "./identity-streams.js";
import { unsupportedFunction } from "./unsupported.js";
import { BROWSER_ATTRIBUTES, DIALECT } from "./web-dialect.js";
import { CloseEvent, WebSocket, WebSocketPair, WebSocketRequestResponsePair } from "./websocket.js";

const GLOBALS = {
  CloseEvent,
  // The polyfills of Cloudflare's Vite plugin read this when they load.
  Cloudflare: { compatibilityFlags: Object.fromEntries(manifest.flags.map((flag) => [flag, true])) },
  FixedLengthStream,
  IdentityTransformStream,
  WebSocket,
  WebSocketPair,
  WebSocketRequestResponsePair,
  HTMLRewriter: unsupportedFunction("HTMLRewriter"),
  // Libraries such as Hono select their code for Workers by this name.
  navigator: Object.freeze({ userAgent: "Cloudflare-Workers", hardwareConcurrency: 1, language: "en", languages: Object.freeze(["en"]) }),
  Response,
  scheduler: {
    /** @type {(milliseconds: number, options?: {}) => Promise<unknown>} */
    wait: (milliseconds, options) => delay(milliseconds, undefined, options),
  },
};

for (const [name, value] of Object.entries(GLOBALS)) Object.defineProperty(globalThis, name, { value, configurable: true, writable: true });
Object.assign(Response.prototype, { webSocket: null });

followWorkerd(DIALECT);
for (const name of BROWSER_ATTRIBUTES) Reflect.deleteProperty(Request.prototype, name);

const EMPTY_CF = Object.freeze({});
Object.defineProperty(Request.prototype, "cf", {
  configurable: true,
  get() {
    return cfOf(this) ?? EMPTY_CF;
  },
  set(value) {
    Object.defineProperty(this, "cf", { value, configurable: true, writable: true });
  },
});

/** @type {(this: Headers, name: string) => string[]} */
function getAll(name) {
  if (name.toLowerCase() !== "set-cookie") throw new TypeError('getAll() can only be used with the header name "Set-Cookie".');
  return this.getSetCookie();
}

/** @type {(one: unknown, other: unknown) => boolean} */
function timingSafeEqual(one, other) {
  const [left, right] = [viewOf(one), viewOf(other)];
  if (!left || !right) throw new TypeError("timingSafeEqual compares buffers, not strings");
  if (left.length !== right.length) throw new TypeError("Input buffers must have the same byte length.");
  return left.reduce((difference, byte, index) => difference | (byte ^ Number(right[index])), 0) === 0;
}

/** @type {(this: object, algorithm: any, data: unknown) => Promise<ArrayBufferLike>} */
function digest(algorithm, data) {
  const name = algorithm?.name ?? algorithm;
  if (typeof name !== "string" || name.toUpperCase() !== "MD5") return Object.getPrototypeOf(this).digest.call(this, algorithm, data);
  return new Promise((resolve) => resolve(md5(toView(data, "data")).buffer));
}

Object.assign(Headers.prototype, { getAll });
Object.assign(webCrypto, { DigestStream: unsupportedFunction("crypto.DigestStream", "use createHash of node:crypto") });
// The build adds this property only if the program uses it.
Object.assign(Reflect.get(webCrypto, "subtle") ?? {}, { digest, timingSafeEqual });
