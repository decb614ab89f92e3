/** The object's database, as documented in `wit/sql.wit`. An error has a `SqlError` as its `payload`. Strings must be well-formed. */
declare module "shardloom:shard/sql@0.1.0" {
  export type SqlValue =
    | { tag: "null"; val?: undefined }
    | { tag: "integer"; val: bigint }
    | { tag: "real"; val: number }
    | { tag: "text"; val: string }
    | { tag: "blob"; val: Uint8Array };

  export interface ResultSet {
    columns: string[];
    columnTypes: string[];
    rows: SqlValue[][];
    changes: bigint;
    lastInsertRowid: bigint;
  }

  export interface SqlError {
    code: number;
    name: string;
    message: string;
  }

  export interface Migration {
    name: string;
    script: string;
  }

  export function setMigrations(migrations: Migration[]): void;
  export function execute(statement: string, values: SqlValue[], names: string[]): ResultSet;
  export function inTransaction(): boolean;
}

/** Reads a result in batches, as documented in `wit/sql-cursors.wit`. */
declare module "shardloom:shard/sql-cursors@0.1.0" {
  import type { SqlValue } from "shardloom:shard/sql@0.1.0";

  export interface Batch {
    columns: string[];
    rows: SqlValue[][];
    changes: bigint;
    cursor: bigint | null;
  }

  export function open(statement: string, values: SqlValue[], rows: number): Batch;
  export function read(cursor: bigint, rows: number): Batch;
  export function close(cursor: bigint): void;
}
