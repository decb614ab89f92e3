// Never run: `npm run types` checks that each marked line fails to compile, and that all others compile.

import { Durable, query } from "../src/index.js";
import { database, SqlError, type SqlValue } from "../src/sql/types.js";
import { world } from "../testing/world.js";
import schema from "./sql/0001_notes.sql";

interface Note {
  id: number;
  text: string;
}

class Notes extends Durable {
  sql = database(this, [schema, { name: "second", script: "" }]);

  @query list(): Note[] {
    return this.sql.transaction(() => this.sql.exec<Note>("", 1, 1n, "", true, null, new Uint8Array()).toArray());
  }
}

const sql = database([schema]);
export const value: SqlValue | undefined = sql.exec("", { id: 1 }).one().id;
export const texts: string[] = [...sql.exec("").raw<[string]>()].map(([text]) => text);
export const later: Promise<number> = sql.transaction(async () => 1);
export const notes: Note[] = world.object(Notes, "k").$sql<Note>("", 1);
export const codeOf = (error: unknown): string | undefined => (error instanceof SqlError ? error.code : undefined);

// @ts-expect-error There may be no row.
export const first: Note = sql.exec<Note>("").first();
// @ts-expect-error A date must be converted.
sql.exec("", new Date());
// @ts-expect-error Parameters must be spread.
sql.exec("", [1]);
// @ts-expect-error Migrations are a list.
database(schema);
// @ts-expect-error A client cannot reach the database.
export const leaked = world.object(Notes, "k").sql;
