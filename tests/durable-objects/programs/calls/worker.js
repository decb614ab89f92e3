// Objects that call each other. `/CLASS/NAME/METHOD` calls a method with the arguments in the body.

/* global WebSocketPair */

import { DurableObject } from "cloudflare:workers";

export class Log extends DurableObject {
  entries() {
    return this.ctx.storage.kv.get("entries") ?? [];
  }

  add(entry) {
    const entries = [...this.entries(), entry];
    this.ctx.storage.kv.put("entries", entries);
    return entries.length;
  }

  async fetch(request) {
    return new Response(`${this.add(await request.text())}`, { status: 201, headers: { "x-method": request.method } });
  }

  reject() {
    throw new RangeError("no more entries");
  }
}

export class Caller extends DurableObject {
  get #log() {
    return this.env.Log.getByName(this.ctx.id.name);
  }

  stored() {
    return Object.fromEntries(this.ctx.storage.kv.list());
  }

  async basics() {
    const count = await this.#log.add("rpc");
    const response = await this.#log.fetch("http://log/", { method: "PUT", body: "fetch" });
    const error = await this.#log.reject().catch((thrown) => `${thrown}`);
    this.ctx.waitUntil(this.#log.add("not awaited"));
    return [count, response.status, response.headers.get("x-method"), await response.text(), error];
  }

  async fanOut(count) {
    const log = this.#log;
    const positions = await Promise.all(Array.from({ length: count }, (_, index) => log.add(index)));
    const others = await Promise.all(Array.from({ length: count }, (_, index) => this.env.Log.getByName(`other-${index % 5}`).add(index)));
    return { isInOrder: positions.every((position, index) => position === index + 1), highest: Math.max(...others) };
  }

  async callLater(name, delayMs) {
    await this.#log.add("started");
    await scheduler.wait(delayMs);
    return this.env.Caller.getByName(name).relay([]);
  }

  /** Passes the call along the names. */
  async relay([next, ...rest]) {
    return [this.ctx.id.name, ...(next === undefined ? [] : await this.env.Caller.getByName(next).relay(rest))];
  }

  /** Calls the log in the middle of a transaction. */
  async transact(waitMs, rollsBack) {
    await this.ctx.storage.put("before", true);
    await this.ctx.storage.transaction(async (transaction) => {
      await transaction.put("inside", true);
      await transaction.setAlarm(Date.now() + 3_600_000);
      await this.#log.add("transact");
      await scheduler.wait(waitMs);
      if (rollsBack) transaction.rollback();
    });
    await this.ctx.storage.put("after", true);
    return this.state();
  }

  async state() {
    return { keys: Object.keys(this.stored()), hasAlarm: (await this.ctx.storage.getAlarm()) !== null };
  }

  /** Syncs more pages than fit into one log entry, and then changes them again. */
  async syncPages() {
    const { sql } = this.ctx.storage;
    sql.exec("CREATE TABLE pages (data BLOB)");
    for (let round = 0; round < 2; round++) {
      for (let row = 0; row < 6; row++) sql.exec("INSERT INTO pages VALUES (randomblob(1000000))");
      await this.ctx.storage.sync();
      sql.exec("DELETE FROM pages WHERE rowid = (SELECT min(rowid) FROM pages)");
    }
    return sql.exec("SELECT count(*) AS count, sum(length(data || x'00') >= 0) AS readable FROM pages").one();
  }

  async startAlarms() {
    await this.ctx.storage.put("name", this.ctx.id.name);
    await this.ctx.storage.setAlarm(Date.now());
  }

  async alarm() {
    const { kv } = this.ctx.storage;
    const run = (kv.get("alarms") ?? 0) + 1;
    kv.put("alarms", run);
    if (run < 3) await this.ctx.storage.setAlarm(Date.now() + 20);
    await this.env.Log.getByName(kv.get("name")).add(run);
  }

  async fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    server.send(`connected ${await this.#log.add("connect")}`);
    return new Response(null, { status: 101, webSocket: client });
  }

  async webSocketMessage(socket, text) {
    socket.send("calling");
    socket.send(`logged ${await this.#log.add(text)}`);
  }

  async webSocketClose() {
    await this.#log.add("close");
    await scheduler.wait(this.ctx.storage.kv.get("closeDelayMs") ?? 0);
  }

  delayClose(delayMs) {
    this.ctx.storage.kv.put("closeDelayMs", delayMs);
  }

  /** A failed `blockConcurrencyWhile` fails the whole event. */
  async resetAfterSync() {
    await this.ctx.storage.put("before", true);
    await this.ctx.storage.sync();
    await this.ctx.blockConcurrencyWhile(() => Promise.reject(new Error("a bug")));
  }
}

export default {
  async fetch(request, env) {
    const [, className, name, method] = new URL(request.url).pathname.split("/");
    const stub = env[className].getByName(name);
    if (method === "socket") return stub.fetch(request);
    try {
      return Response.json((await stub[method](...(await request.json()))) ?? null);
    } catch ({ message, executed, retryable }) {
      return Response.json({ message, executed, retryable });
    }
  },
};
