// The SQL methods that the shard handler and the HTTP component share. `sdk/CONFORMANCE.md` specifies them.

import { database, SqlError } from "@shardloom/guest/sql";

const sql = database([
  { name: "0001_items.sql", script: "CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE); CREATE TABLE copies(value);" },
  { name: "0002_size.sql", script: "ALTER TABLE items ADD COLUMN size INTEGER;" },
]);

/** `rejection` returns the error to throw for a failed statement. */
export function sqlMethods(rejection: (message: string) => Error) {
  const reporting = (method: (body: string) => string) => (body: string) => {
    try {
      return method(body);
    } catch (error) {
      throw error instanceof SqlError ? rejection(`${error.code}: ${error.message}`) : error;
    }
  };
  return {
    firstValue: reporting((statement) => sql.exec(statement).raw<[string]>().toArray()[0]?.[0] ?? ""),
    copy: reporting((query) => {
      for (const value of sql.exec(query).raw().toArray().flat()) sql.exec("INSERT INTO copies(value) VALUES (?)", value);
      return "";
    }),
    insert: reporting((name) => {
      const { changes, lastInsertRowid } = sql.exec("INSERT INTO items(name, size) VALUES (:name, :size)", { size: 9007199254740993n, name });
      return `${changes} ${lastInsertRowid}`;
    }),
  };
}
