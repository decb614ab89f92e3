// `@shardloom/guest/sql`. `types.d.ts` documents it. Only a component that uses this module imports the interface.

/// <reference lib="es2024.string" />
/// <reference path="./interface.d.ts" />

import { execute, setMigrations } from "shardloom:shard/sql@0.1.0";

import { sessionOf } from "../class/session.js";
import { owningCall } from "../context.js";
import { expectCall } from "../starting.js";
import { Cursor } from "./cursor.js";
import { SqlError } from "./error.js";
import { NO_MIGRATIONS, migrationList } from "./migrations.js";
import { bindInPlace } from "./parameters.js";
import { expectNotRolledBack, noteFailure, runTransaction, savepointCount } from "./transaction.js";

export { SqlError };

/** The list that the host has for this instance. */
let hostMigrations = NO_MIGRATIONS;

class Database {
  #session;
  #migrations;

  /**
   * @param {import("../class/session.js").Session | undefined} session
   * @param {unknown} migrations
   */
  constructor(session, migrations) {
    this.#session = session;
    this.#migrations = migrationList(migrations);
  }

  /**
   * @param {string} statement
   * @param {unknown[]} parameters
   */
  exec(statement, ...parameters) {
    const session = this.#session;
    expectCall("SQL can be used");
    owningCall()?.guard?.("SQL");
    session?.current();
    if (typeof statement !== "string") throw new TypeError('exec expects a string, followed by its parameters: exec("SELECT * FROM items WHERE id = ?", id)');
    if (savepointCount > 0) expectNotRolledBack();
    const names = bindInPlace(parameters);
    if (hostMigrations !== this.#migrations) setMigrations((hostMigrations = this.#migrations));
    let result;
    try {
      result = execute(statement.toWellFormed(), /** @type {import("shardloom:shard/sql@0.1.0").SqlValue[]} */ (parameters), names);
    } catch (thrown) {
      const { payload } = Object(thrown);
      if (payload === undefined) throw thrown;
      const error = new SqlError(payload);
      noteFailure(error);
      throw error;
    }
    // The host rejects writes in a query, but does not know when `authorize` is running.
    if (session?.reader !== undefined && result.changes > 0n) session.beforeWrite("SQL");
    return new Cursor(result);
  }

  /** @param {() => unknown} body */
  transaction(body) {
    return runTransaction(body, (statement) => this.exec(statement));
  }

  get databaseSize() {
    return Number(this.exec("SELECT page_count * page_size AS bytes FROM pragma_page_count, pragma_page_size").one().bytes);
  }

  get sql() {
    return this;
  }

  /** @param {() => unknown} body */
  transactionSync(body) {
    return this.transaction(body);
  }
}

/**
 * @param {unknown} [first] An object of a class, or the migrations.
 * @param {unknown} [migrations]
 */
export function database(first, migrations) {
  const session = sessionOf(/** @type {object} */ (first));
  if (session !== undefined) return new Database(session, migrations);
  if (migrations !== undefined) throw new TypeError("write database(this, migrations) in an instance field of a class, or database(migrations) elsewhere");
  return new Database(undefined, first);
}
