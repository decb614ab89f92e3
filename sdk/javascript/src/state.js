// The object's state (the shard's, in shard scope): bytes under bytes, ordered by key. Text stands for its UTF-8.

import * as store from "shardloom:shard/store@0.1.0";

import { decode } from "#engine";

import { bytesOf } from "./bytes.js";
import { Failed } from "./failure.js";
import { readRange } from "./ranges.js";
import { pagesOf, scanOf } from "./scan.js";
import { expectCall } from "./starting.js";
import { Expiry, WRITTEN, refusalOf, written } from "./write.js";

/** One key with its value. */
class Row {
  constructor(key, value) {
    this.key = key;
    this.value = value;
  }

  keyText() {
    return textOf(this.key, "a row key");
  }

  text() {
    return textOf(this.value, "a row value");
  }

  json() {
    return JSON.parse(this.text());
  }
}

export const state = Object.freeze({
  /** The bytes under a key; undefined where there is nothing. */
  get(key) {
    expectCall("state can be read");
    return store.get(bytesOf(key)) ?? undefined;
  },

  /** The text under a key; undefined where there is nothing. */
  getText(key) {
    const value = state.get(key);
    return value && textOf(value, "the value");
  },

  /** The JSON value under a key; undefined where there is nothing. */
  getJson(key) {
    const text = state.getText(key);
    return text === undefined ? undefined : JSON.parse(text);
  },

  /** Writes text or bytes under a key, for good or until they expire. */
  set(key, value, expiry) {
    const keyBytes = bytesOf(key);
    const valueBytes = bytesOf(value);
    expectCall(WRITTEN);
    try {
      if (expiry === undefined) store.set(keyBytes, valueBytes);
      else Expiry.write(expiry, null, keyBytes, valueBytes);
    } catch (error) {
      throw refusalOf(error);
    }
  },

  /** Writes a value as JSON. */
  setJson(key, value, expiry) {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
    state.set(key, text, expiry);
  },

  /** Removes a key and its value; it is no error where there is none. */
  delete(key) {
    written(() => store.delete(bytesOf(key)));
  },

  /** Iterates over a range of rows, fetching one page at a time. */
  *scan(range) {
    for (const page of scanPages(scanOf(range))) {
      for (let index = 0; index < page.length; index++) yield new Row(page[index][0], page[index][1]);
    }
  },
});

/** @param {import("./scan.js").Scan} scan */
export function scanPages(scan) {
  expectCall("state can be read");
  return pagesOf(scan, readPage);
}

function readPage({ start, end, limit, reverse }) {
  return readRange(null, start, end, limit, reverse);
}

export function textOf(bytes, what) {
  const text = decode(bytes);
  if (text === undefined) throw new Failed(`${what} is not text`);
  return text;
}
