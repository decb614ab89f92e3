// The public types of `@shardloom/guest/sql`.

// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- An import cannot load an ambient module.
/// <reference path="./files.d.ts" />

import type { AnyDurable } from "../class/types.js";

/** A column's value. An integer is a `number`, or a `bigint` if its magnitude exceeds `Number.MAX_SAFE_INTEGER`. */
export type SqlValue = null | number | bigint | string | Uint8Array;

/** A parameter. A boolean becomes 1 or 0, `undefined` becomes NULL, and a safe integer is bound as an INTEGER. */
export type SqlParameter = SqlValue | boolean | undefined | ArrayBuffer | ArrayBufferView;

export type SqlRow = Record<string, SqlValue>;

/** A script of any number of statements. Errors identify it by its name, if it has one. */
export type Migration = string | { readonly name: string; readonly script: string };

/** The default export of the `migrations.js` that `drizzle-kit generate` writes for the driver `durable-sqlite`. */
export interface DrizzleMigrations {
  readonly journal?: { readonly entries: readonly { readonly idx: number; readonly tag: string }[] };
  readonly migrations: Readonly<Record<string, string>>;
}

/** The history of the schema, oldest first. Append to it, and never change a migration that has been deployed. */
export type Migrations = readonly Migration[] | DrizzleMigrations;

/** The rows of a statement, which has already finished. Reading a row advances the cursor. */
export interface Cursor<Row> extends IterableIterator<Row> {
  readonly columnNames: string[];
  /** The number of rows that an `INSERT`, `UPDATE` or `DELETE` changed. */
  readonly changes: number;
  /** The same as `changes`, for code that is written for Durable Objects. It does not count index entries. */
  readonly rowsWritten: number;
  /** The rowid of the call's most recent insert, or 0. It is a `bigint` only if it is not a safe integer. */
  readonly lastInsertRowid: number | bigint;
  /** Returns the remaining rows. */
  toArray(): Row[];
  /** Returns the only row. Throws if there are no rows or several. */
  one(): Row;
  /** Returns the next row, or undefined if there is none. */
  first(): Row | undefined;
  /** Returns a view of this cursor whose rows are arrays. */
  raw<Values extends unknown[] = SqlValue[]>(): IterableIterator<Values> & { toArray(): Values[] };
}

/** The SQLite database of an object. Its changes commit or roll back with the call. */
export interface Database {
  /**
   * Runs a statement, and binds one argument to each `?`. Without parameters, it can run several statements, and
   * returns the rows of the last one. `Row` is not checked at run time.
   */
  exec<Row extends object = SqlRow>(statement: string, ...parameters: SqlParameter[]): Cursor<Row>;
  /** Runs a statement, and binds each `:name`, `@name` or `$name` to the property of that name. */
  exec<Row extends object = SqlRow>(statement: string, parameters: Readonly<Record<string, SqlParameter>>): Cursor<Row>;

  /**
   * Runs a function in a savepoint. If it throws, its SQL changes are undone and the error is rethrown. If it returns
   * a promise, the savepoint lasts until that settles. Transactions can be nested, but cannot run concurrently.
   */
  transaction<Result>(body: () => Result): Result;

  /** This database. With `transactionSync`, it gives the shape of a Durable Object's `ctx.storage`, which Drizzle expects. */
  readonly sql: Database;
  /** The size of the database in bytes, including free pages. */
  readonly databaseSize: number;
  /** The same as `transaction`. */
  transactionSync<Result>(body: () => Result): Result;
}

/** Returns the database of a class's object: `sql = database(this, migrations)`. Like `this`, it works only during a call. */
export function database(object: AnyDurable, migrations?: Migrations): Database;
/** Returns a database that runs each statement on the object of the running call. It can be created in top-level code. */
export function database(migrations?: Migrations): Database;

/** A statement has failed. The call can continue. */
export class SqlError extends Error {
  private constructor();
  /** The name of SQLite's extended result code, such as `SQLITE_CONSTRAINT_UNIQUE`. */
  readonly code: string;
  /** The number of that code. */
  readonly resultCode: number;
}
