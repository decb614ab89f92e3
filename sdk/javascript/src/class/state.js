// `this.state`: JSON values or bytes under string keys.

/// <reference path="../world.d.ts" />

import * as store from "shardloom:shard/store@0.1.0";

import { decode, encode } from "#engine";

import { bytesOf } from "../bytes.js";
import { after } from "../expiry.js";
import { prefixEnd, scanOf } from "../scan.js";
import { expectCall } from "../starting.js";
import { state as rows, scanPages, textOf } from "../state.js";
import { millisecondsOf } from "./duration.js";
import { stringify } from "./encoding.js";

/** @typedef {import("./types.js").KeyRange | string} KeyRange */
/** @typedef {import("./types.js").WriteOptions} WriteOptions */

/** @param {string} key */
function checked(key) {
  if (typeof key !== "string") throw new TypeError(`a state key must be a string, got ${typeof key}`);
  return key;
}

/**
 * @param {string} key
 * @param {Uint8Array} bytes
 * @returns {unknown}
 */
function parse(key, bytes) {
  try {
    return JSON.parse(decode(bytes) ?? "");
  } catch (cause) {
    throw new TypeError(`the value of "${key}" is not JSON: read it with state.getBytes() or state.listBytes()`, { cause });
  }
}

/** @param {WriteOptions | undefined} options */
function expiryOf(options) {
  if (options === undefined) return undefined;
  if (typeof options !== "object" || Object.keys(options).some((name) => name !== "ttl")) throw new TypeError('the only option of a write is ttl, as in { ttl: "30m" }');
  return options.ttl === undefined ? undefined : after(millisecondsOf(options.ttl, "ttl"));
}

export class State {
  #session;

  /** @param {import("./session.js").Session} session */
  constructor(session) {
    this.#session = session;
  }

  /** @param {string} key */
  get(key) {
    const bytes = this.getBytes(key);
    return bytes === undefined ? undefined : parse(key, bytes);
  }

  /** @param {string} key */
  getBytes(key) {
    this.#session.current();
    expectCall("state can be read");
    return store.get(encode(checked(key))) ?? undefined;
  }

  /** @param {string} key */
  has(key) {
    return this.getBytes(key) !== undefined;
  }

  /**
   * @param {string} key
   * @param {unknown} value
   * @param {WriteOptions} [options]
   */
  set(key, value, options) {
    this.#session.beforeWrite("state", checked(key));
    rows.set(key, stringify(value, `the value of "${key}"`), expiryOf(options));
  }

  /**
   * @param {string} key
   * @param {Uint8Array} value
   * @param {WriteOptions} [options]
   */
  setBytes(key, value, options) {
    this.#session.beforeWrite("state", checked(key));
    rows.set(key, bytesOf(value), expiryOf(options));
  }

  /** @param {string} key */
  delete(key) {
    this.#session.beforeWrite("state", checked(key));
    rows.delete(key);
  }

  /** @param {KeyRange} [range] */
  list(range) {
    /** @type {[string, unknown][]} */
    const entries = this.listBytes(range);
    for (let index = 0; index < entries.length; index++) {
      const entry = /** @type {[string, unknown]} */ (entries[index]);
      entry[1] = parse(entry[0], /** @type {Uint8Array} */ (entry[1]));
    }
    return entries;
  }

  /** @param {KeyRange} range */
  listBytes(range = {}) {
    this.#session.current();
    const options = typeof range === "string" ? { prefix: range } : range;
    const unknown = Object.keys(options).find((name) => !["prefix", "start", "end", "limit", "reverse"].includes(name));
    if (unknown) throw new TypeError(`a key range has no option "${unknown}". The options are prefix, start, end, limit and reverse`);
    return listAround(scanOf(options), this.#session.definition.reservedPrefix);
  }
}

/**
 * Lists the rows of a scan, except those with the reserved prefix. These do not count towards the limit, and the scan jumps over them.
 *
 * @param {import("../scan.js").Scan} scan
 * @param {string | undefined} reservedPrefix
 * @returns {[string, Uint8Array][]}
 */
function listAround(scan, reservedPrefix) {
  /** @type {[string, Uint8Array][]} */
  const found = [];
  for (const page of scanPages(scan)) {
    // Iterators and destructuring would cost more than the rest of the loop.
    for (let index = 0; index < page.length; index++) {
      const row = /** @type {import("../scan.js").RawRow} */ (page[index]);
      const key = textOf(row[0], "a row key");
      if (reservedPrefix !== undefined && key.startsWith(reservedPrefix)) {
        const reserved = encode(reservedPrefix);
        const rest = scan.reverse ? { end: reserved } : { start: prefixEnd(reserved) ?? reserved };
        return found.concat(listAround({ ...scan, ...rest, limit: scan.limit - found.length }, undefined));
      }
      found.push([key, row[1]]);
    }
  }
  return found;
}

// An assignment to an unknown property ends here, at no cost to the methods.
Object.setPrototypeOf(
  State.prototype,
  new Proxy({}, {
    set(_, name) {
      throw new TypeError(`this.state.${String(name)} = ... would not be stored: write this.state.set("${String(name)}", value)`);
    },
  }),
);
