// The calls from a Worker to its objects. A message is a serialized head, optionally followed by a newline and an HTTP body.

import { decode, encode } from "#engine";

import { TAKE_CONTENT, readAll } from "../chunks.js";
import { deserialize, serialize } from "./serialization.js";

/** @typedef {{ name: string | undefined, url: string, method: string, headers: [string, string][], cf?: unknown }} RequestHead */
/** @typedef {string | Uint8Array} Payload An encoded message. The engine passes text to the host as UTF-8. */
/** @typedef {{ head: any, body: Uint8Array | null }} Message */

const NEWLINE = 0x0a;

/** @param {object} head */
export const encodeMessage = (head) => serialize(head, "rpc");

/**
 * @param {{ headers: [string, string][], cf?: unknown } & Record<string, unknown>} head Only `cf` can be more than JSON.
 * @param {string | Uint8Array | null} body
 * @returns {Payload}
 */
export function encodeHttpMessage(head, body) {
  const text = head.cf === undefined ? JSON.stringify(head) : encodeMessage(head);
  if (body === null) return text;
  if (typeof body === "string") return `${text}\n${body}`;
  const start = encode(text);
  const message = new Uint8Array(start.length + 1 + body.length);
  message.set(start);
  message[start.length] = NEWLINE;
  message.set(body, start.length + 1);
  return message;
}

/** @type {(bytes: Uint8Array) => Message} */
export function decodeMessage(bytes) {
  const end = bytes.indexOf(NEWLINE);
  const head = deserialize(decode(end === -1 ? bytes : bytes.subarray(0, end)) ?? "");
  return { head, body: end === -1 ? null : bytes.subarray(end + 1) };
}

/** @param {Uint8Array} bytes */
const nullIfEmpty = (bytes) => (bytes.length === 0 ? null : bytes);

/**
 * Consumes the body of a `Request` or `Response`. The result is null if it is empty, and a promise only for a stream.
 *
 * @param {any} message
 */
export function takeBody(message) {
  const content = message[TAKE_CONTENT]();
  return content instanceof Uint8Array ? nullIfEmpty(content) : readAll(content).then(nullIfEmpty);
}
