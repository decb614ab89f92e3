// The class that `scenarios.js` tests.

import { call, Conflict, Durable, query } from "@shardloom/guest";
import { database } from "@shardloom/guest/sql";

import schema from "./0001_notes.sql";
import { CASES } from "./cases.js";

export default class Notes extends Durable {
  sql = database(this, [schema]);

  @call async check(name) {
    await CASES[name](this.sql);
  }

  @call add(text, isRejected = false) {
    const { id } = this.sql.exec("INSERT INTO notes(text) VALUES (?) RETURNING id", text).one();
    this.state.set("last", text);
    if (isRejected) throw new Conflict("rejected");
    return id;
  }

  @query list() {
    return [this.sql.exec("SELECT text FROM notes").raw().toArray().flat(), this.state.get("last") ?? null];
  }

  @query writeInQuery() {
    try {
      return this.sql.exec("INSERT INTO notes(text) VALUES ('from a query')").changes;
    } catch (error) {
      return error.code;
    }
  }
}
