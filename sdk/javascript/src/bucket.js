// The object's state (the shard's, in shard scope), as wasi:keyvalue has it: buckets of values under keys of text.

import { increment } from "wasi:keyvalue/atomics@0.2.0-draft2";
import { open } from "wasi:keyvalue/store@0.2.0-draft2";

import { decode, encode } from "#engine";

import { bytesOf } from "./bytes.js";
import { ServerError } from "./http-error.js";
import { readRange } from "./ranges.js";
import { pagesOf, scanOf } from "./scan.js";
import { expectCall } from "./starting.js";
import { Expiry, wordsOf } from "./write.js";

/**
 * A part of the state, by its name. In shard scope, all keys of a shard share it. It is opened when it is first
 * used, so it may be named outside of functions, too: there is no state while the component is built.
 *
 * What the host does not do is thrown as an HttpError of status 500, with the host's words.
 */
export function bucket(name) {
  return new Bucket(name);
}

/** What is kept as a number. */
function numberOf(value) {
  if (value === undefined) return 0n;
  const [, sign, digits] = /^([+-]?)([0-9]{1,30})$/.exec(decode(value) ?? "") ?? [];
  const number = digits === undefined ? undefined : BigInt(digits) * (sign === "-" ? -1n : 1n);
  if (number === undefined || number !== BigInt.asIntN(64, number)) {
    throw new ServerError("the stored value is not a decimal integer in the supported range");
  }
  return number;
}

function textOf(value) {
  const text = decode(value);
  if (text === undefined) throw new ServerError("the value is not text");
  return text;
}

class BucketRow {
  constructor(key, value) {
    this.key = decode(key);
    this.value = value;
  }

  text() {
    return textOf(this.value);
  }

  json() {
    return JSON.parse(this.text());
  }
}

class Bucket {
  #name;
  #opened;

  constructor(name) {
    this.#name = name;
  }

  /** The bytes under a key; undefined where there is nothing. */
  get(key) {
    return this.#ask((opened) => opened.get(key)) ?? undefined;
  }

  /** The text under a key; undefined where there is nothing. */
  getText(key) {
    const value = this.get(key);
    return value && textOf(value);
  }

  /** The JSON value under a key; undefined where there is nothing. */
  getJson(key) {
    const text = this.getText(key);
    return text === undefined ? undefined : JSON.parse(text);
  }

  /** Writes text or bytes under a key, for good or until they expire. */
  set(key, value, expiry) {
    const bytes = bytesOf(value);
    if (expiry === undefined) return this.#ask((opened) => opened.set(key, bytes));
    if (typeof key !== "string") throw new TypeError(`a bucket key must be a string, got ${typeof key}`);
    this.#ask(() => Expiry.write(expiry, this.#name, encode(key), bytes));
  }

  /** Writes a value as JSON. */
  setJson(key, value, expiry) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
    this.set(key, text, expiry);
  }

  /** Removes a key and its value; it is no error where there is none. */
  delete(key) {
    this.#ask((opened) => opened.delete(key));
  }

  /** Whether there is anything under a key. */
  has(key) {
    return this.#ask((opened) => opened.exists(key));
  }

  /** All keys, read page by page as they are asked for. */
  *keys() {
    for (let cursor = null; ; ) {
      const from = cursor;
      const page = this.#ask((opened) => opened.listKeys(from));
      yield* page.keys;
      cursor = page.cursor;
      if (cursor === null) return;
    }
  }

  /** Iterates over a range of rows, fetching one page at a time. */
  *scan(range) {
    const readPage = ({ start, end, limit, reverse }) => this.#ask(() => readRange(this.#name, start, end, limit, reverse));
    for (const page of pagesOf(scanOf(range), readPage)) {
      for (let index = 0; index < page.length; index++) yield new BucketRow(page[index][0], page[index][1]);
    }
  }

  /** Adds to the number under a key, which is 0 where there is nothing; returns the sum. */
  increment(key, by = 1) {
    const number = numberOf(this.get(key));
    // As where the host adds: without what is behind the point, and NaN is 0.
    const sum = number + BigInt(Math.trunc(by) || 0);
    if (sum !== BigInt.asIntN(64, sum)) throw new ServerError("the sum would overflow 64 bits");
    if (number >= 0n && by >= 0) return Number(this.#ask((opened) => increment(opened, key, by)));
    // Some hosts add no numbers below zero.
    this.set(key, String(sum));
    return Number(sum);
  }

  #ask(what) {
    expectCall("state can be used");
    try {
      this.#opened ??= open(this.#name);
      return what(this.#opened);
    } catch (error) {
      if (typeof error?.payload === "string") throw new ServerError(error.payload);
      if (error?.payload?.tag === undefined) throw error;
      throw new ServerError(wordsOf(error.payload));
    }
  }
}
