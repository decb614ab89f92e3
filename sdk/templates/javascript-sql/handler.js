// A to-do list. Each key is a separate object with its own SQLite database, and each call is a transaction.

import { call, Durable, Invalid, NotFound, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

import createTodos from "./migrations/0001_todos.sql";

// Append a script to change the schema. Never edit one that has been deployed.
const MIGRATIONS = [createTodos];

/** @param {import("@shardloom/guest/sql").SqlRow} row */
const todoOf = ({ id, title, done }) => ({ id, title, done: done === 1 });

export default class Todos extends Durable {
  sql = database(this, MIGRATIONS);

  /** @param {string} title */
  @call add(title) {
    if (typeof title !== "string" || title.trim() === "") throw new Invalid("the title must be a non-empty string");
    return todoOf(this.sql.exec("INSERT INTO todos(title) VALUES (?) RETURNING *", title).one());
  }

  /** @param {number} id */
  @call complete(id) {
    const { changes } = this.sql.exec("UPDATE todos SET done = TRUE WHERE id = ?", id);
    if (changes === 0) throw new NotFound(`there is no to-do ${id}`);
  }

  @query pending() {
    return this.sql.exec("SELECT * FROM todos WHERE done = FALSE ORDER BY id DESC").toArray().map(todoOf);
  }
}
