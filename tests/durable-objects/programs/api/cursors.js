// Cases whose results span several batches of a cursor.

import { SCRIPTS, outcomeOf, sleep } from "./probe.js";

const ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n";
const SELECT = "SELECT i FROM t ORDER BY i";

const summaryOf = (rows) => Array.from(rows, ({ i }) => i).join();

/** Returns a case that runs in an object whose table `t` has the numbers from 1 to 200. */
function withTable(script) {
  const index = SCRIPTS.push(async ({ storage }, env) => {
    storage.sql.exec(`CREATE TABLE t (i INTEGER PRIMARY KEY, note); INSERT INTO t (i) ${ENDLESS} LIMIT 200`);
    await storage.sync();
    return script(storage, env);
  }) - 1;
  return (stub) => stub.run(index);
}

/** Returns a case that lists 100 keys, and runs `write` after each. */
const listWhile = (options, write) => withTable(({ kv }) => {
  for (let key = 100; key < 200; key++) kv.put(`${key}`, 0);
  return Array.from(kv.list(options), ([key, value]) => [`${key}=${value}`, write(kv, Number(key))][0]).join();
});

export const CURSOR_CASES = {
  "endless result": withTable(async ({ sql }) => [sql.exec(ENDLESS).next(), sql.exec(`SELECT 1; ${ENDLESS} WHERE i > ?`, 5).raw().take(99).toArray().join(), await outcomeOf(() => sql.exec(ENDLESS).one())]),
  "lengths around the ends of batches": withTable(({ sql }) => [0, 1, 15, 16, 17, 79, 80, 81].map((limit) => summaryOf(sql.exec(`${SELECT} LIMIT ?`, limit)))),
  "result beyond 8 MiB": withTable(({ sql }) => sql.exec("SELECT zeroblob(100000) FROM t").raw().reduce((sum, [blob]) => sum + blob.byteLength, 0)),
  "many unfinished cursors": withTable(({ sql }) => {
    const cursors = Array.from({ length: 100 }, () => sql.exec(SELECT));
    return [...new Set(cursors.map(summaryOf))];
  }),
  "abandoned cursors in a loop": withTable(({ sql }) => Array.from(sql.exec(SELECT), ({ i }) => sql.exec(`${ENDLESS} WHERE i > ?`, i).next().value.i).join()),
  "statements that write": withTable(({ sql }) => [sql.exec("UPDATE t SET note = 1").rowsWritten, summaryOf(sql.exec("DELETE FROM t WHERE i > 50 RETURNING i")), sql.exec("SELECT sum(note) FROM t").one()]),
  "changes to the current row": withTable(({ sql }) => {
    const seen = Array.from(sql.exec(SELECT), ({ i }) => [i, sql.exec(i % 3 === 0 ? "UPDATE t SET note = zeroblob(500) WHERE i = ?" : "DELETE FROM t WHERE i = ?", i)][0]);
    return [seen.join(), summaryOf(sql.exec(SELECT))];
  }),
  "cursor across rollbacks": withTable(async (storage) => {
    const cursors = [storage.sql.exec(SELECT)];
    await outcomeOf(() => storage.transactionSync(() => {
      cursors.push(storage.sql.exec(SELECT));
      storage.sql.exec("DELETE FROM t WHERE i > 100; INSERT INTO t (i) VALUES (1)");
    }));
    await storage.transaction(async () => cursors.push(storage.sql.exec(SELECT)));
    return cursors.map(summaryOf);
  }),
  "cursor across commits": withTable(async (storage, env) => {
    const seen = [];
    for (const { i } of storage.sql.exec(SELECT)) {
      seen.push(i);
      storage.sql.exec("UPDATE t SET note = zeroblob(100) WHERE i = ?", i);
      if (i % 50 === 1) await Promise.all([storage.sync(), sleep(1), env.Probe.getByName("cursor peer").echo(i)]);
    }
    return [seen.join(), storage.sql.exec("SELECT count(note) FROM t").one()];
  }),
  "DROP TABLE with a cursor": withTable(async ({ sql }) => {
    const cursor = sql.exec(`${SELECT} LIMIT 80`);
    const drop = () => outcomeOf(() => sql.exec("DROP TABLE t").toArray());
    return [await drop(), cursor.raw().take(80).toArray().join(), await drop()];
  }),
  "deleteAll with a cursor": withTable(async (storage) => {
    const cursor = storage.sql.exec(SELECT);
    await storage.deleteAll();
    return [typeof (await outcomeOf(() => cursor.toArray())), await outcomeOf(() => storage.sql.exec(SELECT))];
  }),
  "error in a late row": withTable(async ({ sql }) => {
    const cursor = sql.exec("SELECT json(iif(i < 150, i, '{')) AS i FROM t");
    return [cursor.next(), await outcomeOf(() => cursor.toArray())];
  }),
  "kv.list with deletes ahead": listWhile({ limit: 40 }, (kv, key) => key % 7 === 0 && kv.delete(`${key + 1}`)),
  "kv.list with puts ahead": listWhile({ reverse: true, start: "120" }, (kv, key) => kv.put(`${key - 1}`, key)),
  "kv.list with new keys": listWhile({ end: "230" }, (kv, key) => key >= 199 && kv.put(`${key + 1}`, key)),
};
