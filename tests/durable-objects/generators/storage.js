// Generates a seeded sequence of calls, each with storage, SQL and alarm operations.

import { VALUES } from "../programs/values.js";
import { Random } from "./random.js";

/** The last two sort differently in UTF-8 and UTF-16. */
const KEYS = ["", "a", "a/1", "a/2", "a\0b", "ab", "B", "10", "9", "%", "é", "\uffff", "😀"];
const PARAMETERS = [0, 1, 2, 3, -1, 2.5, 2 ** 53, "1", "x", "é😀", null, true, [0, 255]];
/** Alarms are set to times that no test reaches. */
const FUTURE = Date.UTC(2100, 0);

const SCHEMA = `CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY AUTOINCREMENT, label TEXT UNIQUE, amount CHECK (amount IS NOT -1));
  CREATE TABLE IF NOT EXISTS parts (item INTEGER NOT NULL REFERENCES items ON DELETE CASCADE, note);
  CREATE VIEW IF NOT EXISTS totals AS SELECT count(*) AS count, max(amount) AS largest FROM items`;
const SELECTS = ["SELECT *, typeof(amount) FROM items ORDER BY id", "SELECT * FROM parts", "SELECT * FROM totals", "SELECT ? / 2 AS half, typeof(?) AS type"];
const WRITES = [
  SCHEMA,
  "INSERT INTO items (label, amount) VALUES (?, ?) RETURNING *",
  "INSERT INTO items (label) VALUES (?), (?)",
  "INSERT OR REPLACE INTO items VALUES (?, ?, ?)",
  "INSERT INTO parts VALUES (?, ?)",
  "UPDATE items SET amount = ? WHERE id >= ?",
  "DELETE FROM items WHERE id = ?",
  "INSERT INTO items (amount) VALUES (7); INSERT INTO parts VALUES (?, 'a;b') /* ; c */",
  "DROP TABLE parts",
];
/** These change the results of the statements above. `foreign_keys` is absent, because it differs after a write. */
const PRAGMAS = ["ignore_check_constraints", "reverse_unordered_selects"];

class Generator extends Random {
  #key = () => this.pick(KEYS);
  #value = () => this.pick(Object.keys(VALUES));

  #range() {
    const options = { start: this.#key(), startAfter: this.#key(), end: this.#key(), prefix: this.#key(), reverse: true, limit: this.below(5) };
    return this.someFields(4, options);
  }

  #sql(reader, statement) {
    return ["sql", reader, statement, ...Array.from(statement.matchAll(/\?/g), () => this.pick(PARAMETERS))];
  }

  #synchronous(depth) {
    return [
      () => ["kv.get", this.#key()],
      () => ["kv.put", this.#key(), this.#value()],
      () => ["kv.delete", this.#key()],
      () => ["kv.list", this.#range()],
      () => this.#sql(this.pick(["toArray", "one", "raw", "mixed"]), this.pick(SELECTS)),
      () => this.#sql("toArray", this.pick(WRITES)),
      () => this.#sql("raw", this.pick(WRITES)),
      () => this.#sql("toArray", `PRAGMA ${this.pick(PRAGMAS)}${this.pick(["", " = ON", "(1)", " = false"])}`),
      () => ["transactionSync", depth < 2 ? this.#block(this.#synchronous(depth + 1), ["throw"]) : []],
    ];
  }

  #asynchronous(depth) {
    return [
      ...this.#synchronous(depth),
      () => ["get", this.pick([this.#key(), this.several(5, this.#key)])],
      () => ["put", this.#key(), this.#value()],
      () => ["putMany", this.several(5, () => [this.#key(), this.#value()])],
      () => ["delete", this.pick([this.#key(), this.several(3, this.#key)])],
      () => ["list", this.#range()],
      () => ["getAlarm"],
      () => this.pick([["setAlarm", FUTURE + this.below(1000)], ["setAlarm", FUTURE], ["setAlarm", 0], ["deleteAlarm"]]),
      () => ["transaction", depth < 2 ? this.#block(this.#asynchronous(depth + 1), ["throw", "rollback"]) : []],
    ];
  }

  #block(operations, endings) {
    const block = this.several(8, () => this.pick(operations)());
    return this.oneIn(3) ? [...block, [this.pick(endings)]] : block;
  }

  sequence() {
    const calls = Array.from({ length: 4 }, () => this.#block(this.#asynchronous(0), ["throw", "throw", "sync", "deleteAll"]));
    const dump = [["list"], ["getAlarm"], ...SELECTS.map((statement) => this.#sql("toArray", statement))];
    return [[this.#sql("toArray", SCHEMA)], ...calls, dump];
  }
}

export const generateSequence = (seed) => new Generator(seed).sequence();
