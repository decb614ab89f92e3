// Reads a statement's rows on demand, and closes the cursors that a program has abandoned.

/// <reference path="../../sql/interface.d.ts" />

import * as host from "shardloom:shard/sql-cursors@0.1.0";

import { owningCall } from "../../context.js";
import { expectStorage, failureOf } from "./database.js";

/** @import { SqlValue } from "shardloom:shard/sql@0.1.0" */

/** A shorter result takes one host call, and a longer first batch would slow down reading only the first row. */
const FIRST_BATCH_ROWS = 16;
/** Each batch is this many times as long as the previous one, until the host limits its size. */
const BATCH_GROWTH = 4;

/** @type {Map<bigint, WeakRef<Rows>>} The open cursors. */
const readers = new Map();
/** @type {import("../../call.js").Call | undefined} The call that has opened them. */
let readersCall;

/** An abandoned cursor would hold memory and block `DROP TABLE`. The engine counts references, so it usually frees one at once. */
function closeAbandoned() {
  // The host has closed those of an earlier call.
  if (readersCall !== owningCall()) return readers.clear();
  for (const [cursor, reader] of readers) {
    if (reader.deref() !== undefined) continue;
    readers.delete(cursor);
    host.close(cursor);
  }
}

/**
 * Closes all cursors, and makes their readers throw.
 *
 * @param {string} cause
 */
export function cancelCursors(cause) {
  expectStorage();
  closeAbandoned();
  for (const reader of readers.values()) reader.deref()?.close(new Error(`the cursor was closed by ${cause}`));
}

/** The position in a result. It stays one row ahead, as workerd does, so that taking the last row closes the cursor. */
export class Rows {
  #batch;
  #position = 0;
  #cursor;
  /** @type {unknown} */
  #failure;

  /**
   * Runs a statement.
   *
   * @param {string} statement
   * @param {SqlValue[]} values
   */
  constructor(statement, values, firstBatchRows = FIRST_BATCH_ROWS) {
    expectStorage();
    if (readers.size > 0) closeAbandoned();
    let batch;
    try {
      batch = host.open(statement, values, firstBatchRows);
    } catch (thrown) {
      throw failureOf(thrown);
    }
    this.columns = batch.columns;
    this.changes = batch.changes;
    /** The number of rows that the host has returned. */
    this.count = batch.rows.length;
    this.#batch = batch.rows;
    this.#cursor = batch.cursor;
    if (batch.cursor === null) return;
    readersCall = owningCall();
    readers.set(batch.cursor, new WeakRef(this));
  }

  /** Returns undefined after the last row. */
  take() {
    const batch = this.#batch;
    const position = this.#position++;
    if (position + 1 >= batch.length) this.#readMore();
    return batch[position];
  }

  /**
   * Takes and converts all remaining rows.
   *
   * @template T
   * @param {(row: SqlValue[]) => T} convert
   */
  takeAll(convert) {
    const converted = [];
    do {
      const batch = this.#batch;
      for (let index = this.#position; index < batch.length; index++) converted.push(convert(/** @type {SqlValue[]} */ (batch[index])));
      this.#position = batch.length;
    } while (this.#readMore());
    return converted;
  }

  /** Replaces the batch. Returns false if it was the last. */
  #readMore() {
    if (this.#failure !== undefined) throw this.#failure;
    const cursor = this.#cursor;
    if (cursor === null) return false;
    let batch;
    try {
      expectStorage();
      batch = host.read(cursor, BATCH_GROWTH * this.#batch.length);
    } catch (thrown) {
      throw (this.#failure = failureOf(thrown));
    }
    this.count += batch.rows.length;
    this.#batch = batch.rows;
    this.#position = 0;
    this.#cursor = batch.cursor;
    if (batch.cursor === null) readers.delete(cursor);
    return true;
  }

  /**
   * Drops the remaining rows.
   *
   * @param {Error} [failure] What `take` then throws.
   */
  close(failure) {
    if (this.#cursor !== null && readers.delete(this.#cursor)) host.close(this.#cursor);
    this.#batch = [];
    this.#cursor = null;
    this.#failure = failure;
  }
}
