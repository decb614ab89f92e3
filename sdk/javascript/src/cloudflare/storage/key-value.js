// `ctx.storage.kv`. The values are in a table, so that one savepoint covers them and the program's own SQL.

import { encode } from "#engine";

import { deserialize, serialize } from "../serialization.js";
import { expectStorage, runKeepingCache, toParameter } from "./database.js";
import { applyPragmas } from "./pragmas.js";
import { Rows } from "./rows.js";
import { cacheValue, cachedValues } from "./value-cache.js";

/** @import { SqlValue } from "shardloom:shard/sql@0.1.0" */

/** @typedef {{ start?: string, startAfter?: string, end?: string, prefix?: string, reverse?: boolean, limit?: number }} ListOptions */

const CREATE = "CREATE TABLE _cf_KV (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID";
const UPSERT = "INSERT INTO _cf_KV VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value";
/** Requests a batch that only its size limits. */
const ALL_ROWS = 2 ** 32 - 1;

/** Counts the puts and deletes, so that a list notices when the rows that it has read ahead may be outdated. */
let writeCount = 0;

/** @param {unknown} error */
const isTableMissing = (error) => error instanceof Error && error.message.startsWith("no such table: _cf_KV");

/**
 * Returns undefined if the table does not exist. The first write creates it, so that a read stores nothing.
 *
 * @param {string} statement
 * @param {SqlValue[]} values
 */
function runIfCreated(statement, values) {
  try {
    return runKeepingCache(statement, values);
  } catch (error) {
    if (isTableMissing(error)) return undefined;
    throw error;
  }
}

/** @typedef {[comparison: string, ...parameters: unknown[]]} Condition */
/** @typedef {{ conditions: Condition[], reverse: boolean, limit: number }} Range */

/** @type {(options: ListOptions) => Range} */
function rangeOf({ start, startAfter, end, prefix, reverse, limit }) {
  if (start !== undefined && startAfter !== undefined) throw new TypeError("list() cannot be called with both start and startAfter values.");
  if (limit !== undefined && !(limit >= 1)) throw new TypeError("List limit must be positive.");
  /** @type {Condition[]} */
  const bounds = [];
  if (start !== undefined) bounds.push(["key >= ?", `${start}`]);
  if (startAfter !== undefined) bounds.push(["key > ?", `${startAfter}`]);
  if (end !== undefined) bounds.push(["key < ?", `${end}`]);
  // UTF-8 has no byte 0xff, so every key with the prefix sorts before this bound.
  if (prefix !== undefined) bounds.push(["key >= ?", `${prefix}`], ["key < CAST(? AS TEXT)", Uint8Array.of(...encode(`${prefix}`), 0xff)]);
  return { conditions: bounds, reverse: Boolean(reverse), limit: Math.trunc(limit ?? Infinity) };
}

/** @type {(row: SqlValue[]) => [string, unknown]} */
const entryOf = (row) => [String(row[0]?.val), deserialize(String(row[1]?.val))];

/** @type {(range: Range, firstBatchRows?: number) => Rows | undefined} */
function selectRows({ conditions, reverse, limit }, firstBatchRows) {
  const where = conditions.map(([comparison]) => comparison).join(" AND ") || "true";
  const parameters = [...conditions.flatMap((condition) => condition.slice(1)), limit === Infinity ? -1 : limit];
  const statement = `SELECT key, value FROM _cf_KV WHERE ${where} ORDER BY key ${reverse ? "DESC" : "ASC"} LIMIT CAST(? AS INTEGER)`;
  // SQLite ignores some pragmas while a cursor is open.
  applyPragmas();
  try {
    return new Rows(statement, parameters.map(toParameter), firstBatchRows);
  } catch (error) {
    if (isTableMissing(error)) return undefined;
    throw error;
  }
}

/** The entries of a range. As on workerd, each one after the first reflects the writes so far. */
class Entries {
  #range;
  #remaining;
  #rows;
  #writeCount = writeCount;
  /** @type {string | undefined} */
  #lastKey;

  /** @param {Range} range */
  constructor(range) {
    this.#range = range;
    this.#remaining = range.limit;
    this.#rows = selectRows(range);
  }

  /** @returns {IteratorResult<[string, unknown], undefined>} */
  next() {
    if (this.#writeCount !== writeCount) this.#reopen();
    const row = this.#rows?.take();
    if (row === undefined) return { done: true, value: (this.#rows = undefined) };
    this.#remaining--;
    const value = entryOf(row);
    this.#lastKey = value[0];
    return { done: false, value };
  }

  #reopen() {
    if (this.#rows === undefined || this.#lastKey === undefined) return;
    const { conditions, reverse } = this.#range;
    // SQLite seeks to the first of several bounds on the same side. The batch is short, because another write will probably follow.
    const rows = selectRows({ conditions: [[reverse ? "key < ?" : "key > ?", this.#lastKey], ...conditions], reverse, limit: this.#remaining }, 2);
    this.#rows.close();
    this.#rows = rows;
    this.#writeCount = writeCount;
  }

  [Symbol.iterator]() {
    return this;
  }

  static {
    // This adds the iterator helpers, such as `toArray`.
    Object.setPrototypeOf(this.prototype, Reflect.get(globalThis, "Iterator").prototype);
  }
}

/** @param {Range} range */
const selectAll = (range) => selectRows(range, ALL_ROWS)?.takeAll(entryOf) ?? [];

/** @param {string[]} keys */
export const entriesOf = (keys) => selectAll({ conditions: [[`key IN (${keys.map(() => "?")})`, ...keys.map(String)]], reverse: false, limit: Infinity });

/** @param {ListOptions} options */
export const entriesIn = (options = {}) => selectAll(rangeOf(options));

/**
 * Returns a key as the table stores it, so that two spellings of one row share their cache entry.
 *
 * @param {unknown} key
 */
const storedKey = (key) => `${key}`.toWellFormed();

/**
 * Returns a key's serialized value, or null if it has none.
 *
 * @param {string} key
 */
function readText(key) {
  const cached = cachedValues.get(key);
  if (cached !== undefined) {
    expectStorage();
    return cached;
  }
  const column = runIfCreated("SELECT value FROM _cf_KV WHERE key = ?", [{ tag: "text", val: key }])?.rows[0]?.[0];
  const text = column === undefined ? null : String(column.val);
  cacheValue(key, text);
  return text;
}

export class KeyValueStorage {
  #onWrite;

  /** @param {() => void} onWrite */
  constructor(onWrite) {
    this.#onWrite = onWrite;
  }

  /** @param {string} key */
  get(key) {
    const text = readText(storedKey(key));
    return text === null ? undefined : deserialize(text);
  }

  /**
   * @param {unknown} key
   * @param {unknown} value
   */
  put(key, value) {
    const name = storedKey(key);
    const text = serialize(value);
    /** @type {SqlValue[]} */
    const row = [{ tag: "text", val: name }, { tag: "text", val: text }];
    this.#onWrite();
    writeCount++;
    if (runIfCreated(UPSERT, row) === undefined) {
      runKeepingCache(CREATE);
      runKeepingCache(UPSERT, row);
    }
    cacheValue(name, text);
  }

  /** @param {string} key */
  delete(key) {
    const name = storedKey(key);
    const existed = runIfCreated("DELETE FROM _cf_KV WHERE key = ?", [{ tag: "text", val: name }])?.changes === 1n;
    cacheValue(name, null);
    if (!existed) return false;
    writeCount++;
    this.#onWrite();
    return true;
  }

  /**
   * @param {ListOptions} options
   * @returns {IterableIterator<[string, unknown]>}
   */
  list(options = {}) {
    return new Entries(rangeOf(options));
  }
}
