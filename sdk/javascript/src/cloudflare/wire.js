// The calls from a Worker to its objects. A message is a serialized head, optionally followed by a newline and an HTTP body.

import { TAKE_CONTENT, concatenated, readAll } from "../chunks.js";
import { decode, encode } from "../utf8.js";
import { deserialize, serialize } from "./serialization.js";

/** @typedef {{ name: string | undefined, url: string, method: string, headers: [string, string][], cf?: unknown }} RequestHead */

const NEWLINE = 0x0a;

/**
 * @param {object} head
 * @param {Uint8Array | null} [body]
 * @returns {Uint8Array}
 */
export function encodeMessage(head, body = null) {
  const text = serialize(head, "rpc");
  return body === null ? encode(text) : concatenated([encode(`${text}\n`), body]);
}

/** @param {Uint8Array} bytes */
export function decodeMessage(bytes) {
  const end = bytes.indexOf(NEWLINE);
  const head = deserialize(decode(end === -1 ? bytes : bytes.subarray(0, end)) ?? "");
  return { head, body: end === -1 ? null : bytes.subarray(end + 1) };
}

/**
 * Consumes the body of a `Request` or `Response`. Returns null if it is empty.
 *
 * @param {object} message
 */
export async function readBody(message) {
  const content = Reflect.get(message, TAKE_CONTENT).call(message);
  const bytes = content instanceof Uint8Array ? content : await readAll(content);
  return bytes.length === 0 ? null : bytes;
}
