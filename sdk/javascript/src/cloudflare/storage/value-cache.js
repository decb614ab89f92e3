// The serialized values that `get` has read or `put` has written, so that a repeated read runs no statement.
//
// The instance belongs to one object. The node drops it after a failed call and before any change from outside, so
// only the instance's own statements can outdate an entry.

import { savepointCount } from "../../sql/transaction.js";

/** Maximum total length of the entries, in characters. It keeps the cache smaller than the rest of an instance. */
const CACHE_LENGTH_MAX = 128 * 1024;
/** A longer entry would displace many others, and takes longer to parse than to read. */
const ENTRY_LENGTH_MAX = CACHE_LENGTH_MAX / 8;
/** The engine's memory for an entry besides its text, in characters. */
const ENTRY_OVERHEAD = 128;

/** @type {Map<string, string | null>} Null means that the key has no value. */
export const cachedValues = new Map();
let totalLength = 0;

export function clearCache() {
  if (totalLength === 0) return;
  cachedValues.clear();
  totalLength = 0;
}

/**
 * Records what the table now has for a key. Inside a transaction it only forgets the key, so a rollback needs no undo.
 *
 * @param {string} key
 * @param {string | null} text
 */
export function cacheValue(key, text) {
  const overhead = ENTRY_OVERHEAD + key.length;
  const previous = cachedValues.get(key);
  if (previous !== undefined) totalLength -= overhead + (previous?.length ?? 0);
  const length = overhead + (text?.length ?? 0);
  if (savepointCount > 0 || length > ENTRY_LENGTH_MAX) return void cachedValues.delete(key);
  if (totalLength + length > CACHE_LENGTH_MAX) clearCache();
  cachedValues.set(key, text);
  totalLength += length;
}
