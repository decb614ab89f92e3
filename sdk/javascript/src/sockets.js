// The current object's WebSockets. Only a component that uses this module imports the interface.

/// <reference path="./world.d.ts" />

import * as host from "shardloom:shard/sockets@0.1.0";

import { bytesOf, expectText, isBytes } from "./bytes.js";
import { expectCall } from "./starting.js";
import { refusalOf, written } from "./write.js";

/** The host's largest page, in sockets. */
const PAGE_SOCKETS = 1000;
const USED = "sockets can be used";

/** @param {string} id */
const checked = (id) => expectText("a socket ID", id);

/**
 * @param {string | Uint8Array} data
 * @returns {host.Frame}
 */
function frameOf(data) {
  if (typeof data === "string") return { tag: "text", val: data };
  if (isBytes(data)) return { tag: "binary", val: data };
  throw new TypeError(`a frame must be a string or Uint8Array, got ${typeof data}`);
}

/**
 * @param {string} id
 * @param {string | Uint8Array} data
 */
export function send(id, data) {
  expectCall(USED);
  try {
    host.send(typeof id === "string" ? id : checked(id), frameOf(data));
  } catch (error) {
    throw refusalOf(error);
  }
}

/**
 * @param {string | Uint8Array} data
 * @param {readonly string[]} except
 */
export function broadcast(data, except = []) {
  written(() => host.broadcast(frameOf(data), except.map(checked)), USED);
}

/** @param {string} id */
export function close(id, code = 1000, reason = "") {
  if (!Number.isInteger(code) || code < 0 || code > 0xffff) throw new RangeError(`${code} is not a close code: use 1000, or 3000 to 4999`);
  written(() => host.close(checked(id), code, expectText("a close reason", reason)), USED);
}

/**
 * @param {string} id
 * @param {string | Uint8Array} data
 */
export function attach(id, data) {
  written(() => host.attach(checked(id), bytesOf(data)), USED);
}

/** @param {string} id */
export function attachment(id) {
  expectCall(USED);
  return host.attachment(checked(id)) ?? undefined;
}

export function all() {
  expectCall(USED);
  /** @type {host.Socket[]} */
  const found = [];
  for (;;) {
    const page = host.list(found.at(-1)?.id ?? null, PAGE_SOCKETS);
    if (page.length === 0) return found;
    found.push(...page);
  }
}
