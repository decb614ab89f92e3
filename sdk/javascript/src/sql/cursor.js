// The result of `exec`. `types.d.ts` documents it. The loops use indexes, because iterators are slow in QuickJS.

/// <reference path="./interface.d.ts" />

/** @typedef {import("shardloom:shard/sql@0.1.0").SqlValue} HostValue */
/** @typedef {import("./types.js").SqlValue} SqlValue */

/** @param {bigint} integer */
function narrowed(integer) {
  const number = Number(integer);
  return Number.isSafeInteger(number) ? number : integer;
}

/** @param {HostValue[]} row */
function arrayOf(row) {
  /** @type {SqlValue[]} */
  const values = [];
  for (let index = 0; index < row.length; index++) {
    const value = /** @type {HostValue} */ (row[index]).val;
    values[index] = typeof value === "bigint" ? narrowed(value) : (value ?? null);
  }
  return values;
}

/**
 * @param {HostValue[]} row
 * @param {string[]} columns
 */
function objectOf(row, columns) {
  /** @type {Record<string, SqlValue>} */
  const object = {};
  for (let index = 0; index < row.length; index++) {
    const value = /** @type {HostValue} */ (row[index]).val;
    object[/** @type {string} */ (columns[index])] = typeof value === "bigint" ? narrowed(value) : (value ?? null);
  }
  return object;
}

export class Cursor {
  #result;
  #position = 0;

  /** @param {import("shardloom:shard/sql@0.1.0").ResultSet} result */
  constructor(result) {
    this.#result = result;
  }

  get columnNames() {
    return this.#result.columns;
  }

  get changes() {
    return Number(this.#result.changes);
  }

  get rowsWritten() {
    return this.changes;
  }

  get lastInsertRowid() {
    return narrowed(this.#result.lastInsertRowid);
  }

  toArray() {
    return this.#rest(objectOf);
  }

  one() {
    const { rows, columns } = this.#result;
    const count = rows.length - this.#position;
    if (count !== 1) throw new Error(`one() expects exactly one row, but there are ${count}: use ${count === 0 ? "first()" : "toArray()"}`);
    return objectOf(/** @type {HostValue[]} */ (rows[this.#position++]), columns);
  }

  first() {
    const { rows, columns } = this.#result;
    return this.#position < rows.length ? objectOf(/** @type {HostValue[]} */ (rows[this.#position++]), columns) : undefined;
  }

  next() {
    const value = this.first();
    return { done: value === undefined, value };
  }

  [Symbol.iterator]() {
    return this;
  }

  raw() {
    return {
      next: () => {
        const { rows } = this.#result;
        const done = this.#position === rows.length;
        return { done, value: done ? undefined : arrayOf(/** @type {HostValue[]} */ (rows[this.#position++])) };
      },
      toArray: () => this.#rest(arrayOf),
      [Symbol.iterator]() {
        return this;
      },
      toJSON: this.toJSON,
    };
  }

  /** Keeps a cursor from being returned or stored as `{}`. */
  toJSON() {
    throw new TypeError("an SQL cursor is not JSON: read it with toArray(), one() or first()");
  }

  /**
   * @template Row
   * @param {(row: HostValue[], columns: string[]) => Row} convert
   */
  #rest(convert) {
    const { rows, columns } = this.#result;
    const converted = [];
    for (let index = this.#position; index < rows.length; index++) converted.push(convert(/** @type {HostValue[]} */ (rows[index]), columns));
    this.#position = rows.length;
    return converted;
  }
}
