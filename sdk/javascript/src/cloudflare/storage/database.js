// Runs statements on the object's database, with the value conversions and error messages of workerd.

/// <reference lib="es2024.string" />
/// <reference path="../../sql/interface.d.ts" />

import { execute } from "shardloom:shard/sql@0.1.0";

import { context, owningCall } from "../../context.js";
import { expectNotRolledBack, noteFailure, runTransaction, savepointCount } from "../../sql/transaction.js";
import { expectCall } from "../../starting.js";
import { viewOf } from "../../web/webidl.js";
import { clearCache } from "./value-cache.js";

/** @import { SqlError, SqlValue } from "shardloom:shard/sql@0.1.0" */

/** @type {string[]} */
const NO_NAMES = [];

/** @type {(value: unknown) => SqlValue} */
export function toParameter(value) {
  if (typeof value === "string") return { tag: "text", val: value.toWellFormed() };
  // workerd binds integers as REAL too, which affects division and TEXT columns.
  if (typeof value === "number") return { tag: "real", val: value };
  if (value === null || value === undefined) return { tag: "null" };
  if (typeof value === "bigint") throw new TypeError("Cannot convert a BigInt value to a number");
  const bytes = viewOf(value);
  return bytes ? { tag: "blob", val: bytes } : toParameter(`${value}`);
}

/** @param {SqlError} payload */
function errorOf({ name, message }) {
  const primary = name.split("_", 2).join("_");
  return new Error(`${message}: ${primary}${name === primary ? "" : ` (extended: ${name})`}`);
}

export function expectStorage() {
  expectCall("storage can be used");
  if (savepointCount > 0) expectNotRolledBack();
}

/**
 * Runs a statement that may change any table, including that of the key-value storage.
 *
 * @param {string} statement
 * @param {unknown[]} [parameters]
 */
export function run(statement, parameters = []) {
  const values = parameters.map(toParameter);
  clearCache();
  return runKeepingCache(statement.toWellFormed(), values);
}

/**
 * Runs one of the SDK's own statements. The caller updates the cache.
 *
 * @param {string} statement
 * @param {SqlValue[]} [values]
 */
export function runKeepingCache(statement, values = []) {
  expectStorage();
  try {
    return execute(statement, values, NO_NAMES);
  } catch (thrown) {
    throw failureOf(thrown);
  }
}

/**
 * Records that the host has failed a statement, and returns the error for the program.
 *
 * @param {unknown} thrown
 */
export function failureOf(thrown) {
  // SQLite may have rolled back a transaction that the program's own SQL had opened.
  clearCache();
  const { payload } = Object(thrown);
  if (payload === undefined) return thrown;
  const error = errorOf(payload);
  noteFailure(error);
  return error;
}

/** @param {SqlValue} value */
export function fromColumn({ val }) {
  if (typeof val === "string") return val;
  if (typeof val === "bigint") return Number(val);
  return val instanceof Uint8Array ? val.slice().buffer : (val ?? null);
}

/** Whether the body of an open transaction has started the running code. */
export const isInsideTransaction = () => owningCall()?.savepoints?.some((open) => open === context.current.savepoint) ?? false;

/**
 * Runs a synchronous function in a savepoint. It nests in any open transaction, because it cannot overlap with one.
 *
 * @param {() => unknown} body
 */
export function atomically(body) {
  const frame = context.current;
  const savepoint = owningCall()?.savepoints?.at(-1);
  if (savepoint) context.current = { ...frame, savepoint };
  try {
    let result;
    // A returned promise must not keep the savepoint open.
    runTransaction(() => void (result = body()), runKeepingCache);
    return result;
  } finally {
    context.current = frame;
  }
}

/** Drops the whole schema. It must run in a transaction, which defers the foreign keys. */
export function dropSchema() {
  // A virtual table has no root page, and drops its own shadow tables.
  const { rows } = run("SELECT type, name FROM sqlite_schema WHERE type != 'index' AND name NOT GLOB 'sqlite_*' ORDER BY type = 'table', rootpage > 0, rowid DESC");
  run("PRAGMA defer_foreign_keys = ON");
  for (const [type, name] of rows) run(`DROP ${type?.val} IF EXISTS "${String(name?.val).replaceAll('"', '""')}"`);
}
