// `ctx.storage.sql`.

import { fromColumn, run, toParameter } from "./database.js";
import { applyPragmas, changedPragmas, recordPragmas } from "./pragmas.js";
import { Rows } from "./rows.js";
import { lastStatementStart, usesKeyValueTable } from "./sql-text.js";
import { clearCache } from "./value-cache.js";

/** @import { SqlValue } from "shardloom:shard/sql@0.1.0" */

const TRANSACTION_CONTROL = /^\s*(begin|commit|end|rollback|savepoint|release)\b/i;

/** @type {(script: string, parameters: unknown[]) => Rows} */
function open(script, parameters) {
  const values = parameters.map(toParameter);
  clearCache();
  return new Rows(script.toWellFormed(), values);
}

/**
 * Runs a script whose last statement has the parameters. The host binds them only to a single statement.
 *
 * @param {string} script
 * @param {unknown[]} parameters
 */
function runScript(script, parameters) {
  if (parameters.length === 0 || !script.includes(";") || !/;\s*\S/.test(script)) return open(script, parameters);
  const lastStart = lastStatementStart(script);
  if (lastStart > 0) open(script.slice(0, lastStart), []).takeAll(() => {});
  return open(script.slice(lastStart), parameters);
}

/** @type {(script: string, parameters: unknown[]) => Rows} */
function runProgramScript(script, parameters) {
  const lowerCase = script.toLowerCase();
  if (lowerCase.includes("_cf_kv") && usesKeyValueTable(script)) throw new Error("not authorized: SQLITE_AUTH");
  if (changedPragmas !== undefined) applyPragmas();
  if (!lowerCase.includes("pragma")) return runScript(script, parameters);
  try {
    return runScript(script, parameters);
  } finally {
    recordPragmas(lowerCase);
  }
}

/** @type {(columns: string[], values: SqlValue[]) => Record<string, unknown>} */
function objectOf(columns, values) {
  /** @type {Record<string, unknown>} */
  const row = {};
  for (let index = 0; index < columns.length; index++) row[/** @type {string} */ (columns[index])] = fromColumn(/** @type {SqlValue} */ (values[index]));
  return row;
}

class RawCursor {
  #rows;

  /** @param {Rows} rows */
  constructor(rows) {
    this.#rows = rows;
  }

  /** @returns {{ done: boolean, value?: unknown[] }} */
  next() {
    const values = this.#rows.take();
    return values === undefined ? { done: true } : { done: false, value: values.map(fromColumn) };
  }

  static {
    // This adds the iterator helpers, such as `toArray`.
    Object.setPrototypeOf(this.prototype, Reflect.get(globalThis, "Iterator").prototype);
  }
}

class Cursor {
  #rows;

  /** @param {Rows} rows The cursor shares them with its raw cursors. */
  constructor(rows) {
    this.#rows = rows;
  }

  get columnNames() {
    return this.#rows.columns;
  }

  /** The host does not count scanned rows, so this counts the rows that it has returned. */
  get rowsRead() {
    return this.#rows.count;
  }

  get rowsWritten() {
    return Number(this.#rows.changes);
  }

  raw() {
    return new RawCursor(this.#rows);
  }

  next() {
    const rows = this.#rows;
    const values = rows.take();
    return values === undefined ? { done: true } : { done: false, value: objectOf(rows.columns, values) };
  }

  toArray() {
    const { columns } = this.#rows;
    return this.#rows.takeAll((values) => objectOf(columns, values));
  }

  one() {
    const row = this.#rows.take();
    if (row !== undefined && this.#rows.take() === undefined) return objectOf(this.#rows.columns, row);
    this.#rows.close();
    throw new Error(`Expected exactly one result from SQL query, but got ${row === undefined ? "no" : "multiple"} results.`);
  }

  [Symbol.iterator]() {
    return this;
  }
}

export class SqlStorage {
  #onWrite;

  /** @param {() => void} onWrite */
  constructor(onWrite) {
    this.#onWrite = onWrite;
  }

  /**
   * @param {string} statement
   * @param {unknown[]} parameters
   */
  exec(statement, ...parameters) {
    if (TRANSACTION_CONTROL.test(statement)) {
      throw new Error("To execute a transaction, please use the state.storage.transaction() or state.storage.transactionSync() APIs instead of the SQL BEGIN TRANSACTION or SAVEPOINT statements.");
    }
    const rows = runProgramScript(`${statement}`, parameters);
    if (rows.columns.length === 0 || rows.changes > 0n) this.#onWrite();
    return new Cursor(rows);
  }

  get databaseSize() {
    return Number(run("SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size").rows[0]?.[0]?.val);
  }
}
