// Reads a range of rows page by page, in either direction. The state and buckets share it.

import { bytesOf } from "./bytes.js";

/** The host's maximum rows per page. */
const PAGE_ROWS = 1000;

/** @typedef {[key: Uint8Array, value: Uint8Array]} RawRow */
/** @typedef {{ start: Uint8Array, end: Uint8Array | null, limit: number, reverse: boolean }} Scan */
/** @typedef {string | Uint8Array | undefined} Bound */

/**
 * Converts a handler's options to bounds in bytes. A null `end` is unbounded.
 *
 * @param {{ prefix?: Bound, start?: Bound, end?: Bound, limit?: number | undefined, reverse?: boolean | undefined }} range
 * @returns {Scan}
 */
export function scanOf({ prefix, start, end, limit = Infinity, reverse = false } = {}) {
  if (prefix !== undefined && (start !== undefined || end !== undefined)) {
    throw new TypeError("a scan accepts either a prefix or start and end, but not both");
  }
  const first = bytesOf(prefix ?? start ?? "");
  const bound = prefix === undefined ? (end === undefined ? null : bytesOf(end)) : prefixEnd(first);
  return { start: first, end: bound, limit: Math.floor(limit), reverse: Boolean(reverse) };
}

/**
 * Yields the pages of a scan. It never requests more rows than the limit still allows.
 *
 * @param {Scan} scan
 * @param {(page: Scan) => RawRow[]} readPage
 * @returns {Generator<RawRow[], void, undefined>}
 */
export function* pagesOf({ start, end, limit, reverse }, readPage) {
  while (limit > 0) {
    const rows = readPage({ start, end, limit: Math.min(limit, PAGE_ROWS), reverse });
    const [last] = rows.at(-1) ?? [];
    if (last === undefined) return;
    // The bound is a copy, because the handler may modify the key.
    if (reverse) end = last.slice();
    else start = nextKey(last);
    limit -= rows.length;
    yield rows;
  }
}

/**
 * Returns the first key after all keys with the prefix, or null if there is none.
 *
 * @param {Uint8Array} prefix
 */
export function prefixEnd(prefix) {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length--;
  return length === 0 ? null : prefix.subarray(0, length).map((byte, index) => (index === length - 1 ? byte + 1 : byte));
}

/**
 * Returns the smallest key that is greater than `key`.
 *
 * @param {Uint8Array} key
 */
function nextKey(key) {
  const longer = new Uint8Array(key.length + 1);
  longer.set(key);
  return longer;
}
