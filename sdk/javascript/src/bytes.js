// Text stands for its UTF-8 wherever bytes are taken.

import { encode } from "#engine";

/** Text as its UTF-8, bytes as they are. */
export function bytesOf(value) {
  if (typeof value === "string") return encode(value);
  if (isBytes(value)) return value;
  throw new TypeError(`expected a string or Uint8Array, got ${value === null ? "null" : typeof value}`);
}

/** Refuses what is no text: it would become some on its way to the host, and a message or a question would go astray. */
export function expectText(what, value) {
  if (typeof value !== "string") throw new TypeError(`${what} must be a string, got ${typeof value}`);
  return value;
}

/** Whether a value is a Uint8Array, if of another realm, as StarlingMonkey's are, too. */
export function isBytes(value) {
  return Object.prototype.toString.call(value) === "[object Uint8Array]";
}
