// Components of wasi:http in JavaScript: what a guest exports, and what it works with. README.md shows it at work.

import { decode, encode } from "#engine";

import { bucket } from "./bucket.js";
import { readAll } from "./chunks.js";
import { FetchError } from "./fetch-error.js";
import { HttpError, ServerError } from "./http-error.js";
import { Request, Response } from "./http-message.js";
import { log } from "./log.js";
import { setting } from "./setting.js";
import { handlerOf } from "./wasi-http.js";
import { crypto } from "./web/crypto.js";

export { bucket, decode, encode, FetchError, HttpError, log, Request, Response };

/**
 * Makes the component's export of a function from request to response: `export const handler = serve(request => ...)`.
 *
 * The function may be asynchronous, and may also return text, bytes, or nothing. An HttpError that it throws is a response;
 * anything else that it throws is logged and traps.
 */
export function serve(answer) {
  return handlerOf(({ method, origin, target, headers }, content) => {
    const [scheme, authority] = origin.split("://");
    const withBody = (body) => answer(new Request({ method, target, headers, body, scheme, authority }));
    return content instanceof Uint8Array ? withBody(content) : readAll(content).then(withBody);
  });
}

/** A setting of the deployment (`--config KEY=VALUE`); undefined where it is not set. */
export function config(key) {
  return setting(key, ServerError);
}

/** Random bytes that nobody can guess. */
export function randomBytes(length) {
  return crypto.getRandomValues(new Uint8Array(length));
}

/** The same as text: two hexadecimal digits a byte. */
export function randomHex(length) {
  return Array.from(randomBytes(length), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
