// Each case runs in the Worker, with the stub of its own object, `env` and `ctx`.

import { env as importedEnv } from "cloudflare:workers";

import { VALUES, describe } from "../values.js";
import { GZIP_TEXT, SCRIPTS, outcomeOf, sleep } from "./probe.js";

/* global HTMLRewriter, WebSocketPair */

/** Returns a case that runs in the object, with its `ctx`, `env` and instance. */
function inObject(script) {
  const index = SCRIPTS.push(script) - 1;
  return (stub) => stub.run(index);
}

const sql = (statement, ...parameters) => inObject(({ storage }) => storage.sql.exec(statement, ...parameters).toArray());

/** Returns a case that runs others in turn. Each gets a new stub, because a reset breaks the old one on workerd. */
const steps = (...cases) => async (stub, env) => {
  const outcomes = [];
  for (const run of cases) outcomes.push(await outcomeOf(() => run(env.Probe.get(stub.id))));
  return outcomes;
};

const eventually = (run) => async (stub) => {
  for (const deadline = Date.now() + 20_000; Date.now() < deadline; await sleep(100)) {
    const result = await run(stub);
    if (result) return result;
  }
  // The time keeps two timeouts from counting as a match.
  throw new Error(`timed out at ${Date.now()}`);
};

const redirects = [301, 302, 303, 307, 308].flatMap((status) =>
  ["POST", "PUT"].flatMap((method) => [undefined, "manual"].map((redirect) => async (stub) => {
    const response = await stub.fetch(`https://object/redirect?status=${status}&to=/describe`, { method, redirect, body: "in", headers: { authorization: "a" } });
    return [response.status, response.url, response.redirected, await response.text()];
  })));
const nameOf = (error) => error.name;

const stored = inObject(({ storage }) => [...storage.kv.list()]);
const failBlocking = inObject((ctx) => ctx.blockConcurrencyWhile(async () => {
  await ctx.storage.put("key", 1);
  await ctx.storage.sync();
  throw new RangeError("broken");
}));

/** Each wraps a value in one level of a kind of container. */
const CONTAINERS = [
  [(inner) => [inner], (outer) => outer[0]],
  [(inner) => ({ inner }), (outer) => outer.inner],
  [(inner) => ({ $: inner }), (outer) => outer.$],
  [(inner) => new Map([[1, inner]]), (outer) => outer.get(1)],
  [(inner) => new Set([inner]), (outer) => [...outer][0]],
];

/** Returns a case that writes deep values. Above 500 levels the stack may not suffice, but what is written must be readable. */
const deepValues = (write) => async (...context) => {
  const outcomes = [];
  for (const [wrap, unwrap] of CONTAINERS) {
    for (const depth of [500, 700, 850, 1000, 20_000]) {
      let value = "core";
      for (let level = 0; level < depth; level++) value = wrap(value);
      const read = await write(value, ...context).catch((error) => (depth > 500 && error.name === "RangeError" ? undefined : Promise.reject(error)));
      let copy = read === undefined ? value : read();
      for (let level = 0; level < depth; level++) copy = unwrap(copy);
      outcomes.push(copy);
    }
  }
  return outcomes;
};

export const CASES = {
  variables: (_, env) => [env.GREETING, importedEnv.LIMITS, env.ABSENT, Object.keys(env).sort()],
  "variables in an object": inObject((_, env) => [env.GREETING, env.LIMITS]),
  exports: (stub, _, ctx) => ctx.exports.Probe.idFromName(stub.name).equals(stub.id),
  "named IDs": ({ id, name }, { Probe, Legacy }) => [name, id.name, `${id}`.length, Probe.idFromString(`${id}`).equals(id), Legacy.idFromName(name).equals(id)],
  "unique IDs": (_, { Probe }) => [Probe.newUniqueId().equals(Probe.newUniqueId()), Probe.idFromString(`${Probe.newUniqueId()}`).name],
  "ID as text": async (stub, { Probe }) => [await stub.echo(1), await Probe.get(Probe.idFromString(`${stub.id}`)).history],
  "malformed ID": (_, env) => env.Probe.idFromString("lobby"),
  "mistyped ID": (_, env) => env.Probe.idFromString("1".repeat(64)),
  "ID of another class": (stub, env) => env.Legacy.idFromString(`${stub.id}`),
  "name instead of an ID": (_, env) => env.Probe.get("lobby"),
  "name in an object": inObject(({ id }) => id.name),

  "cloned values": (stub) => Promise.all(Object.values(VALUES).map((create) => outcomeOf(async () => describe(await stub.echo(create()))))),
  "large value": async (stub) => (await stub.echo(new Uint8Array(1_000_000))).length,
  "call order": (stub) => {
    for (let number = 0; number < 20; number++) stub.echo(number);
    return stub.history;
  },
  "many objects": (_, env) => Promise.all(Array.from({ length: 120 }, (_, number) => env.Probe.getByName(`many ${number}`).echo(number))),
  "property of a result": (stub) => stub.echo({ inner: { value: 3 } }).inner.value,
  "thrown error": (stub) => stub.fail().catch((error) => [error.name, error.message, error.code, error.remote]),
  "hidden members": steps((stub) => stub.absent(), (stub) => stub.env, (stub) => stub.events, (stub) => stub.alarm()),
  "RPC without the base class": (_, env) => env.Legacy.getByName("a").method().catch((error) => error.message.split(".")[0]),
  fetch: async (stub) => {
    const response = await stub.fetch("https://object/a?b", { method: "PUT", headers: { "x-given": "1" }, body: Uint8Array.of(10, 0, 255) });
    return [response.status, response.statusText, response.url, response.headers.getSetCookie(), response.headers.get("x-seen"), [...(await response.bytes())]];
  },
  "fetch that throws": (stub) => stub.fetch("https://object/", { method: "DELETE" }),
  redirects: steps(...redirects),
  "redirect to another origin": async (stub) => (await stub.fetch("https://object/redirect?status=302&to=https://other/describe", { headers: { authorization: "a" } })).json(),
  "redirect loop": (stub) => stub.fetch("https://object/redirect?status=302").catch(nameOf),
  "aborted fetch": steps(
    (stub) => stub.fetch("https://object/", { signal: AbortSignal.abort() }).catch(nameOf),
    (stub) => stub.fetch("https://object/slow", { signal: AbortSignal.timeout(1) }).catch(nameOf),
  ),
  "compressed responses": steps(...["automatic", "manual"].map((mode) => async (stub) => {
    const response = await stub.fetch(`https://object/gzip?mode=${mode}`);
    return [response.headers.get("content-encoding"), (await response.text()) === GZIP_TEXT];
  })),
  "finite event stream": async (stub) => (await stub.fetch("https://object/events")).text(),
  "call order after failures": async (stub) => {
    await Promise.all([() => stub.echo(1), () => stub.fail(), () => stub.echo(Symbol("uncloneable")), () => stub.echo(2), () => stub.echo(3)].map(outcomeOf));
    return stub.history;
  },
  "cf of a request": async (stub) => (await stub.fetch(new Request("https://object/describe", { cf: { user: "ada" } }).clone())).json(),
  "process.env": () => [process.env.GREETING, JSON.parse(process.env.LIMITS)],
  getAll: steps(() => new Headers([["set-cookie", "a"], ["set-cookie", "b"]]).getAll("Set-Cookie"), () => new Headers().getAll("other")),
  timingSafeEqual: steps(...[[1, 2], [1, 3], [1]].map((bytes) => () => crypto.subtle.timingSafeEqual(Uint8Array.of(1, 2).buffer, Uint8Array.from(bytes)))),
  "HTTP values": steps(
    (stub) => stub.echo(new Headers({ a: "1" })).then((headers) => [...headers]),
    (stub) => stub.echo(new Request("https://object/a", { method: "PUT", body: "in" })).then(async (request) => [request.url, request.method, await request.text()]),
    (stub) => stub.echo(Response.json(1, { status: 201 })).then(async (response) => [response.status, [...response.headers], await response.json()]),
  ),

  "failed blockConcurrencyWhile": steps((stub) => stub.echo("lost"), (stub) => failBlocking(stub).catch((error) => /broken/.test(error)), (stub) => stub.history),
  "writes of a failed blockConcurrencyWhile": (stub, env) => failBlocking(stub).catch(() => stored(env.Probe.get(stub.id))),
  "waitUntil in an object": steps(inObject((ctx) => ctx.waitUntil(sleep(50).then(() => ctx.storage.put("late", 1)))), eventually(inObject(({ storage }) => storage.get("late")))),
  "unawaited transaction": steps(inObject(({ storage }) => void storage.transaction((transaction) => sleep(20).then(() => transaction.put("key", 1)))), stored),
  "concurrent transactions": inObject(async ({ storage }) => {
    const increment = () => storage.transaction(async (transaction) => transaction.put("count", ((await transaction.get("count")) ?? 0) + 1));
    await Promise.all([increment(), increment(), increment()]);
    return storage.get("count");
  }),
  "write beside a failed transaction": steps(inObject(async ({ storage }) => {
    const failing = storage.transaction(() => sleep(30).then(() => Promise.reject(new Error("failed"))));
    await Promise.allSettled([failing, storage.get("key").then(() => storage.put("continuation", 1))]);
  }), stored),
  "writes after rollback": steps(inObject(({ storage }) => storage.transaction(async (transaction) => {
    await transaction.put("before", 1);
    transaction.rollback();
    await storage.put("after", 1);
    return outcomeOf(() => transaction.put("rejected", 1));
  })), stored),
  "repeated reads": inObject(async ({ storage }) => {
    const list = [1];
    await storage.put("list", list);
    list.push(2);
    (await storage.get("list")).push(3);
    const seen = [await storage.get("list"), await storage.get("absent")];
    for (const end of [(transaction) => transaction.rollback(), () => Promise.reject(new Error("failed")), () => {}]) {
      await storage.transaction(async (transaction) => {
        await transaction.put("absent", seen.length);
        await transaction.delete("list");
        seen.push(await transaction.get("list"), await transaction.get("absent"));
        return end(transaction);
      }).catch(nameOf);
      seen.push(await storage.get("list"), await storage.get("absent"));
    }
    await storage.deleteAll();
    return [...seen, await storage.get("absent")];
  }),
  "reads of many large values": inObject(({ storage: { kv } }) => {
    const lengths = Array.from({ length: 60 }, (_, index) => (index * 7919) % 30_000);
    for (const shift of [0, 1]) lengths.forEach((length, index) => kv.put(`${(index + shift) % 60}`, "x".repeat(length)));
    return lengths.map((_, index) => kv.get(`${index}`).length);
  }),
  "lists beyond 8 MiB": steps(
    inObject(({ storage: { kv } }) => {
      for (let index = 0; index < 90; index++) kv.put(`key ${index}`, "x".repeat(index % 9 === 0 ? 1_000_000 : index));
    }),
    inObject(({ storage }) => storage.transaction(async (transaction) => {
      await transaction.put("key 00", "new");
      const lists = [await storage.list(), await storage.list({ prefix: "key", reverse: true, limit: 90 }), storage.kv.list({ startAfter: "key 0", end: "key 9a" })];
      lists.push(await storage.get([...lists[0].keys()]));
      return lists.map((entries) => Array.from(entries, ([key, value]) => `${key} ${value.length}`).join());
    })),
  ),
  "writes during kv.list": inObject(({ storage: { kv } }) => {
    for (const key of "ab") kv.put(key, 1);
    return Array.from(kv.list(), ([key]) => [key, kv.delete("b")][0]);
  }),
  "objects as keys": steps(
    ...[new Date(0), { a: 1 }, ["a", "b"], null].flatMap((key) => [1, "text", {}, null].map((value) => inObject(({ storage }) => storage.put(key, value)))),
    stored,
  ),
  "deep arguments and results": deepValues(async (value, stub) => stub.echo(value).then((copy) => () => copy)),
  "deep stored values": inObject(deepValues((value, { storage }) => storage.put("deep", value).then(() => () => storage.kv.get("deep")))),
  "alarm retries": steps(inObject(({ storage }) => storage.setAlarm(1)), eventually(inObject(({ storage: { kv } }) => kv.get("runs")?.length === 3 && kv.get("runs")))),
  "alarm without a handler": async (_, env) => (await env.Legacy.getByName("a").fetch("http://object/")).json(),

  "SQL parameters": steps(sql("SELECT ? AS value", undefined), sql("SELECT ? AS value", 1n), sql("SELECT ? AS value", {}), sql("SELECT ? AS value", NaN), sql("SELECT 1 LIMIT ?", 1)),
  "SQL parameter count": sql("SELECT ?, ?", 1),
  "SQL syntax error": sql("SELEKT 1"),
  "SQL transaction statement": inObject(async ({ storage }) => (await outcomeOf(() => storage.sql.exec("BEGIN"))).slice(0, 80)),
  "table of the key-value storage": steps(
    inObject(({ storage }) => storage.put("key", 1)),
    ...["_cf_KV", '"_CF_kv"', "main.[_cf_KV]", "/* ; */ `_cf_KV`", "'_cf_KV'"].flatMap((table) =>
      [`DROP TABLE ${table}`, `SELECT 1; DELETE FROM ${table}`, `ALTER TABLE ${table} RENAME TO other`, `INSERT INTO ${table} VALUES ('a', '1')`].map((statement) => sql(statement))),
    sql("SELECT '_cf_KV' AS a, 'it''s _cf_KV' AS é_cf_KV FROM sqlite_master WHERE name = '_cf_KV' -- FROM _cf_KV"),
    stored,
  ),
  "foreign keys in a later call": steps(
    sql("CREATE TABLE parent (id PRIMARY KEY); CREATE TABLE child (id REFERENCES parent ON DELETE CASCADE); INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1)"),
    ...["OFF", "ON"].flatMap((value) => [sql(`PRAGMA foreign_keys = ${value}`), sql("INSERT OR REPLACE INTO parent VALUES (1)"), sql("SELECT * FROM child")]),
  ),
  "pragmas in a later call": steps(
    ...["pragma main.case_sensitive_like(yes)", 'PRAGMA "Recursive_Triggers" = 1; SELEKT', "PRAGMA legacy_alter_table = on; PRAGMA legacy_alter_table = off"]
      .map((statement) => inObject(({ storage }) => outcomeOf(() => void storage.sql.exec(statement)).then(Boolean))),
    ...[sql("SELECT 1"), inObject(({ storage }) => storage.deleteAll())].flatMap((step) =>
      [step, sql("SELECT 'a' LIKE 'A' AS matches"), sql("PRAGMA recursive_triggers"), sql("PRAGMA legacy_alter_table")]),
  ),
  "foreign_keys after a write": sql("CREATE TABLE other (id); PRAGMA foreign_keys = OFF; PRAGMA foreign_keys"),
  "SQL row counters": inObject(({ storage: { sql } }) => {
    const insert = sql.exec("CREATE TABLE words (word UNIQUE); INSERT INTO words VALUES ('a'), ('b')");
    const select = sql.exec("SELECT sum(length(word)) FROM words");
    select.one();
    return { written: insert.rowsWritten, read: select.rowsRead };
  }),
  "deferred foreign key": sql("CREATE TABLE tree (id PRIMARY KEY, parent REFERENCES tree DEFERRABLE INITIALLY DEFERRED); INSERT INTO tree VALUES (2, 1); INSERT INTO tree VALUES (1, NULL)"),
  "deleteAll with a complex schema": steps(
    sql(`CREATE VIRTUAL TABLE search USING fts5(text); CREATE TABLE child (id REFERENCES "pa""rent" ON DELETE RESTRICT); CREATE TABLE "pa""rent" (id PRIMARY KEY);
      INSERT INTO "pa""rent" VALUES (1); INSERT INTO child VALUES (1); CREATE TRIGGER guard BEFORE DELETE ON child BEGIN SELECT raise(ABORT, 'no'); END`),
    inObject(({ storage }) => storage.deleteAll()),
    sql("SELECT name FROM sqlite_master WHERE name NOT GLOB '_cf_*'"),
  ),
  "socket misuse": steps(
    inObject(() => new WebSocketPair()[1].send("early")),
    inObject((ctx) => ctx.acceptWebSocket(new WebSocketPair()[1], [..."abcdefghijk"])),
    inObject((ctx) => ctx.getTags(new WebSocketPair()[1])),
    inObject(() => new Response(null, { webSocket: new WebSocketPair()[0] })),
  ),
};

const keepCursor = inObject(({ storage }, _, object) => void (object.cursor = storage.sql.exec("SELECT value FROM json_each(?)", JSON.stringify(Array(100).fill(0)))));
const readKeptCursor = inObject(async (_ctx, _env, { cursor }) => [await outcomeOf(() => cursor.toArray()), await outcomeOf(() => cursor.toArray())][1]);

const messageOf = (error) => error.message;

/** The error of each case must contain its label. These do not run on workerd. */
export const UNSUPPORTED = {
  "WebSockets between Durable Objects": inObject((_, env) => env.Probe.getByName("other").fetch("http://object/", { headers: { upgrade: "websocket" } })),
  "rolling back a transaction while other code": inObject(async ({ storage }) => {
    const write = sleep(1).then(() => storage.put("timeout", 1));
    await storage.transaction((transaction) => write.then(() => transaction.rollback()));
  }),
  "the call that opened it ended": async (stub) => {
    await keepCursor(stub);
    return readKeptCursor(stub);
  },
  "ctx.facets": inObject((ctx) => ctx.facets.get("child")),
  getCurrentBookmark: inObject(({ storage }) => storage.getCurrentBookmark()),
  setHibernatableWebSocketEventTimeout: inObject((ctx) => ctx.setHibernatableWebSocketEventTimeout(5)),
  RpcTarget: (stub) => stub.target().catch(messageOf),
  ReadableStream: (stub) => stub.echo(new ReadableStream()).catch(messageOf),
  '"function"': (stub) => stub.echo(() => {}).catch(messageOf),
  '"DurableObject"': (stub) => stub.echo(stub).catch(messageOf),
  "outbound WebSockets": () => new WebSocket("ws://api.localhost/"),
  "WebSockets from a Worker": (stub) => stub.fetch("http://object/", { headers: { upgrade: "websocket" } }),
  DigestStream: () => new crypto.DigestStream("SHA-256"),
  HTMLRewriter: () => new HTMLRewriter(),
  caches: () => caches.default,
};
