// `ctx.storage.kv`. The values are in a table, so that one savepoint covers them and the program's own SQL.

import { encode } from "#engine";

import { deserialize, serialize } from "../serialization.js";
import { expectStorage, runKeepingCache, toParameter } from "./database.js";
import { cacheValue, cachedValues } from "./value-cache.js";

/** @import { SqlValue } from "shardloom:shard/sql@0.1.0" */

/** @typedef {{ start?: string, startAfter?: string, end?: string, prefix?: string, reverse?: boolean, limit?: number }} ListOptions */

const CREATE = "CREATE TABLE _cf_KV (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID";
const UPSERT = "INSERT INTO _cf_KV VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value";
/** The number of rows in the first page of a range that exceeds the node's limit on one result. */
const FIRST_PAGE_ROWS = 4096;
/** The next page is twice as long if this one has fewer characters. That is an eighth of the default limit. */
const SMALL_PAGE_LENGTH = 1024 * 1024;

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
    if (error instanceof Error && error.message.startsWith("no such table: _cf_KV")) return undefined;
    throw error;
  }
}

/** @typedef {[comparison: string, ...parameters: unknown[]]} Condition */

/** @param {unknown} error */
const isTooLarge = (error) => error instanceof Error && error.message.endsWith("SQLITE_TOOBIG");

/** @type {(row: SqlValue[]) => [string, unknown]} */
const entryOf = ([key, value]) => [String(key?.val), deserialize(String(value?.val))];

/** @type {(conditions: Condition[], reverse: boolean, limit: number) => SqlValue[][]} */
function selectRows(conditions, reverse, limit) {
  const where = conditions.map(([comparison]) => comparison).join(" AND ") || "true";
  const parameters = [...conditions.flatMap((condition) => condition.slice(1)), limit === Infinity ? -1 : limit];
  const statement = `SELECT key, value FROM _cf_KV WHERE ${where} ORDER BY key ${reverse ? "DESC" : "ASC"} LIMIT CAST(? AS INTEGER)`;
  return runIfCreated(statement, parameters.map(toParameter))?.rows ?? [];
}

/**
 * Reads the entries with one statement if they fit in a result, and otherwise in pages.
 *
 * @param {Condition[]} conditions
 */
function select(conditions, reverse = false, limit = Infinity) {
  /** @type {[string, unknown][]} */
  let entries = [];
  let remaining = conditions;
  for (let pageRows = limit; ; ) {
    let rows;
    try {
      rows = selectRows(remaining, reverse, pageRows);
    } catch (error) {
      if (!isTooLarge(error) || pageRows === 1) throw error;
      pageRows = Math.min(Math.ceil(pageRows / 2), FIRST_PAGE_ROWS);
      continue;
    }
    entries = entries.concat(rows.map(entryOf));
    if (rows.length < pageRows || entries.length === limit) return entries;
    // SQLite seeks to the first of several bounds on the same side.
    remaining = [[reverse ? "key < ?" : "key > ?", entries.at(-1)?.[0]], ...conditions];
    const length = rows.reduce((sum, [key, value]) => sum + String(key?.val).length + String(value?.val).length, 0);
    pageRows = Math.min(length < SMALL_PAGE_LENGTH ? 2 * pageRows : pageRows, limit - entries.length);
  }
}

/** @param {string[]} keys */
export const entriesOf = (keys) => select([[`key IN (${keys.map(() => "?")})`, ...keys.map(String)]]);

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
    if (existed) this.#onWrite();
    return existed;
  }

  /**
   * @param {ListOptions} options
   * @returns {IterableIterator<[string, unknown]>}
   */
  list({ start, startAfter, end, prefix, reverse, limit } = {}) {
    if (start !== undefined && startAfter !== undefined) throw new TypeError("list() cannot be called with both start and startAfter values.");
    if (limit !== undefined && !(limit >= 1)) throw new TypeError("List limit must be positive.");
    /** @type {Condition[]} */
    const bounds = [];
    if (start !== undefined) bounds.push(["key >= ?", `${start}`]);
    if (startAfter !== undefined) bounds.push(["key > ?", `${startAfter}`]);
    if (end !== undefined) bounds.push(["key < ?", `${end}`]);
    // UTF-8 has no byte 0xff, so every key with the prefix sorts before this bound.
    if (prefix !== undefined) bounds.push(["key >= ?", `${prefix}`], ["key < CAST(? AS TEXT)", Uint8Array.of(...encode(`${prefix}`), 0xff)]);
    return select(bounds, Boolean(reverse), Math.trunc(limit ?? Infinity)).values();
  }
}
