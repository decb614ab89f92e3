// `shardloom:shard/sql` in handler tests. The test host runs the same SQLite as a node.

/// <reference types="node" />
/// <reference path="../src/sql/interface.d.ts" />

import { Cursor } from "../src/sql/cursor.js";
import { SqlError } from "../src/sql/error.js";
import { bindInPlace } from "../src/sql/parameters.js";
import { CLOSED } from "./buckets.js";
import { current } from "./current.js";
import { Declined, ask, text } from "./pipe.js";

/** @typedef {import("shardloom:shard/sql@0.1.0").Migration} Migration */
/** @typedef {import("shardloom:shard/sql@0.1.0").SqlValue} SqlValue */

/** @type {Migration[]} The list that the handler has set. Its modules, unlike the test host, outlive `world.reset()`. */
let handlerMigrations = [];
/** @type {Map<number | undefined, Migration[]>} The list that the test host has for each workload. */
const hostMigrations = new Map();

/** @param {SqlValue} value */
function encoded({ tag, val }) {
  let data = Buffer.alloc(typeof val === "bigint" || typeof val === "number" ? 8 : 0);
  if (tag === "integer") data.writeBigInt64BE(val);
  else if (tag === "real") data.writeDoubleBE(val);
  else if (tag !== "null") data = Buffer.from(val);
  return Buffer.concat([Buffer.from(tag.charAt(0)), data]);
}

/**
 * @param {Uint8Array} bytes
 * @returns {SqlValue}
 */
function decoded(bytes) {
  const [letter, data] = [text(bytes.subarray(0, 1)), Buffer.from(bytes.subarray(1))];
  if (letter === "i") return { tag: "integer", val: data.readBigInt64BE() };
  if (letter === "r") return { tag: "real", val: data.readDoubleBE() };
  if (letter === "t") return { tag: "text", val: data.toString() };
  return letter === "b" ? { tag: "blob", val: bytes.slice(1) } : { tag: "null" };
}

/**
 * @param {Migration[]} migrations
 * @param {{ statement: string, values: SqlValue[], names: string[] }} request
 * @returns {import("shardloom:shard/sql@0.1.0").ResultSet}
 */
function run(migrations, { statement, values, names }) {
  const workload = current.world?.member?.index;
  if (hostMigrations.get(workload) !== migrations) ask("sql-migrations", ...migrations.flatMap(({ name, script }) => [name, script]));
  hostMigrations.set(workload, migrations);
  let response;
  try {
    response = /** @type {Uint8Array[]} */ (ask("sql", statement, names.length, ...names, ...values.map(encoded)));
  } catch (error) {
    if (!(error instanceof Declined) || error.tag !== "sql-error") throw error;
    const [code, name, message] = error.values.map(text);
    throw Object.assign(new Error(message), { payload: { code: Number(code), name, message } });
  }
  const [changes = "", lastInsertRowid = "", count = ""] = response.slice(0, 3).map(text);
  const width = Number(count);
  const header = response.slice(3, 3 + 2 * width).map(text);
  const cells = response.slice(3 + 2 * width).map(decoded);
  return {
    columns: header.filter((_, index) => index % 2 === 0),
    columnTypes: header.filter((_, index) => index % 2 === 1),
    rows: Array.from({ length: width === 0 ? 0 : cells.length / width }, (_, row) => cells.slice(row * width, (row + 1) * width)),
    changes: BigInt(changes),
    lastInsertRowid: BigInt(lastInsertRowid),
  };
}

/** @param {Migration[]} migrations */
export function setMigrations(migrations) {
  handlerMigrations = migrations;
}

/**
 * @param {string} statement
 * @param {SqlValue[]} values
 * @param {string[]} names
 */
export function execute(statement, values, names) {
  if (current.world?.underWay?.isClosed) throw Object.assign(new Error(CLOSED), { payload: { code: 21, name: "SQLITE_MISUSE", message: CLOSED } });
  return run(handlerMigrations, { statement, values, names });
}

export function inTransaction() {
  return text(ask("sql-in-transaction")[0]) === "true";
}

/** Notes that the test host has been reset. */
export function forgetHostMigrations() {
  hostMigrations.clear();
}

/**
 * Runs a test's own statement in a call that has begun, and ends the call. It applies no migrations.
 *
 * @param {string} statement
 * @param {unknown[]} parameters
 */
export function runForTest(statement, parameters) {
  let outcome = "raised";
  try {
    const names = bindInPlace(parameters);
    const result = run([], { statement, values: /** @type {SqlValue[]} */ (parameters), names });
    outcome = "done";
    return new Cursor(result).toArray();
  } catch (error) {
    const { payload } = Object(error);
    throw payload === undefined ? error : new SqlError(payload);
  } finally {
    ask("end", outcome);
  }
}
