// A to-do list. Each key is a separate object with its own SQLite database, and each call is a transaction.

import { call, Durable, Invalid, NotFound, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";
import { desc, eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/durable-sqlite";

import migrations from "./drizzle/migrations.js";
import { todos } from "./schema.ts";

export default class Todos extends Durable {
  private db = drizzle(database(this, migrations));

  @call add(title: string) {
    if (typeof title !== "string" || title.trim() === "") throw new Invalid("the title must be a non-empty string");
    return this.db.insert(todos).values({ title }).returning().get();
  }

  @call complete(id: number) {
    const todo = this.db.update(todos).set({ done: true }).where(eq(todos.id, id)).returning().get();
    if (todo === undefined) throw new NotFound(`there is no to-do ${id}`);
  }

  @query pending() {
    return this.db.select().from(todos).where(eq(todos.done, false)).orderBy(desc(todos.id)).all();
  }
}
