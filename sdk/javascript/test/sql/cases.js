// Checks that run inside one call, both in the test kit and in QuickJS. Each gets an empty database.

import assert from "node:assert/strict";

import { SqlError } from "@shardloom/guest/sql";

const add = (sql, text) => sql.exec("INSERT INTO notes(text) VALUES (?)", text);
const texts = (sql) => sql.exec("SELECT text FROM notes ORDER BY id").raw().toArray().flat();
const pause = () => new Promise((resolve) => setTimeout(resolve, 1));

export const CASES = {
  "values keep their type and all 64 bits"(sql) {
    const same = (value, type) => [value, value, type];
    for (const [given, expected, type] of [
      same(null, "null"),
      same(0, "integer"),
      same(-Number.MAX_SAFE_INTEGER, "integer"),
      same(2n ** 53n, "integer"),
      same(2n ** 63n - 1n, "integer"),
      same(-(2n ** 63n), "integer"),
      same(1.5, "real"),
      same(2 ** 64, "real"),
      same(-Infinity, "real"),
      same("", "text"),
      same("\ufeffa\0é😀'; --", "text"),
      same(new Uint8Array(), "blob"),
      [7n, 7, "integer"],
      [true, 1, "integer"],
      [false, 0, "integer"],
      [undefined, null, "null"],
      ["a\ud83d", "a\ufffd", "text"],
      [Uint8Array.of(1, 2, 3, 4).subarray(1, 3), Uint8Array.of(2, 3), "blob"],
      [Uint8Array.of(0, 255).buffer, Uint8Array.of(0, 255), "blob"],
      [Uint16Array.of(258), Uint8Array.of(2, 1), "blob"],
    ]) {
      assert.deepEqual(sql.exec("SELECT ?1 AS value, typeof(?1) AS type", given).one(), { value: expected, type });
    }
    assert.deepEqual(sql.exec("SELECT '\udc00' AS value").one(), { value: "\ufffd" });
  },

  "a parameter that would lose data names the fix"(sql) {
    assert.throws(() => sql.exec("SELECT ?, ?", 1, NaN), /parameter 2 is NaN/);
    assert.throws(() => sql.exec("SELECT ?", 2n ** 63n), /does not fit in a signed 64-bit integer/);
    assert.throws(() => sql.exec("SELECT ?", new Date(0)), /getTime/);
    assert.throws(() => sql.exec("SELECT ?", [1]), /\.\.\.values/);
    assert.throws(() => sql.exec("SELECT :tags", { tags: {} }), /parameter tags is of type Object: store it with JSON/);
    assert.throws(() => sql.exec`SELECT ${1}`, /exec expects a string/);
    for (const parameters of [[], [1, 2], [{ a: 1 }], [{}]]) assert.throws(() => sql.exec("SELECT ?", ...parameters), SqlError);
  },

  "parameters bind by name"(sql) {
    assert.deepEqual(sql.exec("SELECT :a AS a, @b AS b, $c AS c", { c: 3, unused: 0, "@b": "2", a: null }).one(), { a: null, b: "2", c: 3 });
    assert.throws(() => sql.exec("SELECT :missing", { other: 1 }), /missing/);
  },

  "a cursor advances"(sql) {
    const inserted = sql.exec("INSERT INTO notes(text) VALUES ('a'), ('b'), ('c'), ('d')");
    assert.deepEqual([inserted.changes, inserted.lastInsertRowid, inserted.toArray()], [4, 4, []]);
    assert.equal(inserted.rowsWritten, 4);
    assert.ok(sql.databaseSize >= 8192);
    const cursor = sql.exec("SELECT id, text FROM notes");
    assert.deepEqual(cursor.columnNames, ["id", "text"]);
    assert.throws(() => cursor.one(), /there are 4/);
    assert.deepEqual(cursor.first(), { id: 1, text: "a" });
    assert.deepEqual(cursor.raw().next(), { done: false, value: [2, "b"] });
    assert.deepEqual([...cursor].map(({ id }) => id), [3, 4]);
    assert.deepEqual([cursor.first(), cursor.toArray(), [...cursor.raw()]], [undefined, [], []]);
    assert.throws(() => cursor.one(), /there are 0/);
    for (const unread of [cursor, cursor.raw()]) assert.throws(() => JSON.stringify({ unread }), /toArray/);
  },

  "an error has SQLite's code, and the call continues"(sql) {
    add(sql, "a");
    assert.throws(() => add(sql, "a"), (error) => {
      assert.ok(error instanceof SqlError);
      assert.deepEqual([error.code, error.resultCode], ["SQLITE_CONSTRAINT_UNIQUE", 2067]);
      return String(error) === "SqlError [SQLITE_CONSTRAINT_UNIQUE]: UNIQUE constraint failed: notes.text";
    });
    assert.throws(() => sql.exec("SELECT zeroblob(9000000)"), { code: "SQLITE_TOOBIG", message: /value_bytes/ });
    assert.deepEqual(texts(sql), ["a"]);
  },

  "nested transactions roll back separately"(sql) {
    const failing = (text) => () => {
      add(sql, text);
      throw new RangeError(text);
    };
    const result = sql.transaction(() => {
      add(sql, "outer");
      assert.throws(() => sql.transactionSync(failing("inner")), RangeError);
      return sql.transaction(() => add(sql, "second").changes);
    });
    assert.throws(() => sql.transaction(() => [sql.transaction(() => add(sql, "released")), failing("last")()]), RangeError);
    assert.deepEqual([result, texts(sql)], [1, ["outer", "second"]]);
  },

  "a deferred foreign key rolls its transaction back"(sql) {
    const body = () => [add(sql, "a"), sql.exec("INSERT INTO links VALUES (7)")];
    assert.throws(() => sql.transaction(body), { code: "SQLITE_CONSTRAINT_FOREIGNKEY" });
    assert.deepEqual(texts(sql), []);
  },

  "nothing runs in a transaction that SQLite has rolled back"(sql) {
    const body = () => {
      add(sql, "a");
      assert.throws(() => sql.transaction(() => sql.exec("INSERT OR ROLLBACK INTO notes(text) VALUES ('a')")), SqlError);
      add(sql, "b");
    };
    assert.throws(() => sql.transaction(body), /SQLite has rolled back this transaction/);
    add(sql, "c");
    assert.deepEqual(texts(sql), ["c"]);
  },

  async "an async transaction lasts until it settles"(sql) {
    await sql.transaction(async () => {
      await pause();
      add(sql, "outer");
      const inner = sql.transaction(async () => {
        await pause();
        add(sql, "inner");
        add(sql, "outer");
      });
      await assert.rejects(inner, SqlError);
    });
    assert.deepEqual(texts(sql), ["outer"]);
  },

  async "concurrent transactions are rejected"(sql) {
    const first = sql.transaction(async () => add(sql, await pause().then(() => "first")));
    assert.throws(() => sql.transaction(() => add(sql, "second")), /cannot run concurrently/);
    await first;
    let forgotten;
    assert.throws(() => sql.transaction(() => void (forgotten = sql.transaction(async () => add(sql, "forgotten")))), /cannot run concurrently/);
    await assert.rejects(forgotten, /cannot run concurrently/);
    assert.deepEqual(texts(sql), ["first"]);
  },
};
