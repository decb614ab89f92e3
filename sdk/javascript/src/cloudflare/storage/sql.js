// `ctx.storage.sql`.

import { fromColumn, run } from "./database.js";
import { applyPragmas, changedPragmas, recordPragmas } from "./pragmas.js";
import { lastStatementStart, usesKeyValueTable } from "./sql-text.js";

/** @import { ResultSet, SqlValue } from "shardloom:shard/sql@0.1.0" */

const TRANSACTION_CONTROL = /^\s*(begin|commit|end|rollback|savepoint|release)\b/i;

/**
 * Runs a script whose last statement has the parameters. The host binds them only to a single statement.
 *
 * @param {string} script
 * @param {unknown[]} parameters
 */
function runScript(script, parameters) {
  if (parameters.length === 0 || !script.includes(";") || !/;\s*\S/.test(script)) return run(script, parameters);
  const lastStart = lastStatementStart(script);
  if (lastStart > 0) run(script.slice(0, lastStart));
  return run(script.slice(lastStart), parameters);
}

/** @type {(script: string, parameters: unknown[]) => ResultSet} */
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

/** The position in a result, which a cursor shares with its raw cursors. */
class Rows {
  position = 0;

  /** @param {ResultSet} result */
  constructor(result) {
    this.result = result;
  }

  take() {
    const { rows } = this.result;
    return this.position < rows.length ? rows[this.position++] : undefined;
  }

  takeObject() {
    const values = this.take();
    if (values === undefined) return undefined;
    const { columns } = this.result;
    /** @type {Record<string, unknown>} */
    const row = {};
    for (let index = 0; index < columns.length; index++) row[/** @type {string} */ (columns[index])] = fromColumn(/** @type {SqlValue} */ (values[index]));
    return row;
  }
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

  /** @param {ResultSet} result */
  constructor(result) {
    this.#rows = new Rows(result);
  }

  get columnNames() {
    return this.#rows.result.columns;
  }

  /** The host does not count scanned rows, so this is the size of the result. */
  get rowsRead() {
    return this.#rows.result.rows.length;
  }

  get rowsWritten() {
    return Number(this.#rows.result.changes);
  }

  raw() {
    return new RawCursor(this.#rows);
  }

  next() {
    const value = this.#rows.takeObject();
    return value === undefined ? { done: true } : { done: false, value };
  }

  toArray() {
    const objects = [];
    for (let row; (row = this.#rows.takeObject()) !== undefined; ) objects.push(row);
    return objects;
  }

  one() {
    const rows = this.toArray();
    if (rows.length !== 1) throw new Error(`Expected exactly one result from SQL query, but got ${rows.length === 0 ? "no" : "multiple"} results.`);
    return rows[0];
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
    const result = runProgramScript(`${statement}`, parameters);
    if (result.columns.length === 0 || result.changes > 0n) this.#onWrite();
    return new Cursor(result);
  }

  get databaseSize() {
    return Number(run("SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size").rows[0]?.[0]?.val);
  }
}
