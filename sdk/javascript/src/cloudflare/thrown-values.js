// What a stub's caller catches when the object throws.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { isObject } from "../web/webidl.js";
import { ERROR_NAMES, createError, serialize } from "./serialization.js";

/** The properties that survive when an error is reduced to its text. */
const FLAGS = ["durableObjectReset", "overloaded", "retryable"];

/**
 * Describes a value as V8 does in an error message.
 *
 * @param {any} value
 */
function textOf(value) {
  if (value instanceof Error) return Error.prototype.toString.call(value);
  if (!isObject(value)) return String(value);
  return value.toString === Object.prototype.toString ? `#<${value.constructor?.name}>` : Object.prototype.toString.call(value);
}

/**
 * Returns an error with only the standard class and the message. Any other name becomes a part of the message.
 *
 * @param {unknown} thrown
 */
function reduce(thrown) {
  const text = textOf(thrown);
  const name = text.split(": ", 1)[0] ?? "";
  return ERROR_NAMES.includes(name) ? createError(name, text.slice(name.length + ": ".length)) : new Error(text);
}

/**
 * Returns the reply to a call that has thrown.
 *
 * @param {any} error
 */
export function encodeThrown(error) {
  const flags = Object.fromEntries(FLAGS.filter((flag) => error?.[flag]).map((flag) => [flag, true]));
  if (error instanceof DOMException) return serialize({ error, flags });
  if (manifest.compatibility.keepsErrorProperties && isObject(error)) {
    try {
      return serialize({ error, flags, isComplete: true });
    } catch {
      // A part of it cannot be cloned.
    }
  }
  const reduced = reduce(error);
  // Without its properties, a cloned `AggregateError` would lose its class.
  return serialize({ error: reduced, flags, name: reduced.name });
}

/**
 * @param {{ error: unknown, isComplete?: boolean, flags?: object, name?: string }} head
 * @param {string | undefined} durableObjectId Only an RPC reports it.
 */
export function decodeThrown({ error, isComplete, flags, name }, durableObjectId) {
  if (!isObject(error)) return error;
  const thrown = name === undefined ? error : createError(name, Reflect.get(error, "message"));
  return Object.assign(thrown, flags, { remote: true }, isComplete && durableObjectId && { durableObjectId });
}
