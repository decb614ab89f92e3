// The tables of one object. After a change, run `npm run generate` to write the next migration.

import { index, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const todos = sqliteTable(
  "todos",
  {
    id: integer("id").primaryKey(),
    title: text("title").notNull(),
    done: integer("done", { mode: "boolean" }).notNull().default(false),
  },
  (table) => [index("todos_by_done").on(table.done)],
);
