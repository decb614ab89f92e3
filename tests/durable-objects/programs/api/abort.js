// An object that calls `ctx.abort` in each kind of event, and the cases that use it.

import { DurableObject } from "cloudflare:workers";

import { sleep } from "./probe.js";

/* global WebSocketPair */

/** Each aborts after a write that both runtimes keep. */
const WAYS = {
  plain: (ctx) => ctx.abort("reason"),
  "without a reason": (ctx) => ctx.abort(),
  caught(ctx) {
    try {
      ctx.abort("reason");
    } catch {
      ctx.storage.kv.put("caught", 1);
    }
  },
  "from a timeout": (ctx) => new Promise(() => setTimeout(() => ctx.abort("reason"), 1)),
  "with a pending sleep": (ctx) => Promise.allSettled([sleep(30).then(() => ctx.storage.put("late", 1)), sleep(1).then(() => ctx.abort("reason"))]),
  "in blockConcurrencyWhile": (ctx) => ctx.blockConcurrencyWhile(async () => ctx.abort("reason")),
  "in a transaction": (ctx) => ctx.storage.transaction(async (transaction) => {
    await transaction.put("inner", 1);
    await transaction.setAlarm(Date.UTC(2100, 0));
    ctx.storage.transactionSync(() => ctx.abort("reason"));
  }),
  "beside a transaction": (ctx) => Promise.allSettled([
    ctx.storage.transaction((transaction) => transaction.put("inner", 1).then(() => ctx.abort("reason"))),
    sleep(10_000),
  ]),
};

export class Aborter extends DurableObject {
  calls = 0;

  constructor(ctx, env) {
    super(ctx, env);
    if (ctx.id.name === "constructor") ctx.abort("in the constructor");
  }

  async status() {
    const { storage } = this.ctx;
    const { foreign_keys: hasForeignKeys } = storage.sql.exec("PRAGMA foreign_keys").one();
    return { calls: this.calls++, stored: [...storage.kv.list()], alarm: await storage.getAlarm(), sockets: this.ctx.getWebSockets().length, hasForeignKeys };
  }

  prepare() {
    this.calls++;
    this.ctx.storage.sql.exec("PRAGMA foreign_keys = OFF");
    setInterval(() => this.isAborting && this.ctx.storage.kv.put("interval", 1), 40);
  }

  async abort(way) {
    await this.ctx.storage.put("before", 1);
    await this.ctx.storage.sync();
    this.isAborting = way === "plain";
    return WAYS[way](this.ctx);
  }

  abortUnsynced() {
    this.ctx.storage.kv.put("unsynced", 1);
    this.ctx.abort();
  }

  async abortInAlarm(retryAlarm) {
    await this.ctx.storage.put("retryAlarm", retryAlarm);
    await this.ctx.storage.setAlarm(1);
  }

  async alarm({ retryCount }) {
    await this.ctx.storage.put(`attempt ${retryCount}`, 1);
    await this.ctx.storage.sync();
    if (retryCount === 0) this.ctx.abort("reason", { retryAlarm: await this.ctx.storage.get("retryAlarm") });
  }

  fetch({ url, method, headers }) {
    if (method === "DELETE") setTimeout(() => this.ctx.abort(), 0);
    if (!headers.has("upgrade")) return this.status().then((status) => Response.json(status));
    const [client, socket] = Object.values(new WebSocketPair());
    if (url.endsWith("?listen")) socket.accept();
    else this.ctx.acceptWebSocket(socket);
    socket.send("welcome");
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage() {
    this.ctx.abort();
  }

  webSocketClose() {
    this.ctx.storage.kv.put("closed", 1);
  }
}

const failureOf = (call) => call.then(() => "no error", (error) => [error.message, error.durableObjectReset]);

/** Each use needs a new stub, because a reset breaks the old one on workerd. */
const objectOf = (env, name) => () => env.Aborter.getByName(name);

export const ABORT_CASES = {
  ...Object.fromEntries(Object.keys(WAYS).map((way) => [`abort ${way}`, async (_, env) => {
    const object = objectOf(env, way);
    await object().prepare();
    const failure = await failureOf(object().abort(way));
    await sleep(60);
    return [failure, await object().status(), await object().status()];
  }])),
  "abort in the constructor": async (_, env) => [await failureOf(objectOf(env, "constructor")().status()), await failureOf(objectOf(env, "constructor")().status())],
  "writes just before abort": async (_, env) => {
    const object = objectOf(env, "unsynced");
    await failureOf(object().abortUnsynced());
    return (await object().status()).stored;
  },
  "abort in an alarm": async (_, env) => {
    const [once, retried] = [objectOf(env, "once"), objectOf(env, "retried")];
    await once().abortInAlarm(false);
    await retried().abortInAlarm(true);
    const storedOf = (object) => object().status().then(({ stored }) => stored, () => []);
    for (const deadline = Date.now() + 20_000; Date.now() < deadline && (await storedOf(retried)).length < 3; ) await sleep(100);
    return [await storedOf(once), await storedOf(retried), (await once().status()).alarm];
  },
};
