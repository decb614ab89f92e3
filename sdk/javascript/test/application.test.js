// `world.application`, with the gateway and classes in `application/`.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { beforeEach, test } from "node:test";

import { Conflict } from "../src/index.js";
import { world } from "../testing/world.js";
import Stock from "./application/stock/handler.ts";

/** @import { GatewayClient, TestApplication, TestObject } from "../testing/world.js" */
/** @import Orders from "./application/orders/handler.ts" */
/** @import Shipping from "./application/shipping/handler.ts" */

const directory = new URL("./application/", import.meta.url);
const HOOK = "https://customer.example/hook";
const MINUTE = 60_000;

/** @type {TestApplication} */
let app;
/** @type {TestObject<Orders>} */
let orders;
/** @type {TestObject<Stock>} */
let stock;

beforeEach(async () => {
  app = await world.application({ directory, secrets: { TOKEN: "hush" } });
  [orders, stock] = [app.object("orders", "acme"), app.object("stock", "acme")];
});

/** @type {(workload: string, method: string, ...args: unknown[]) => object} */
const callOf = (workload, method, ...args) => ({ workload, key: "acme", method, args });
/** @type {(client: GatewayClient, ...calls: object[]) => Promise<unknown>} Makes concurrent calls from the gateway. */
const send = async (client, ...calls) => (await client.fetch("/calls", { json: calls })).json();
/** @type {(client: GatewayClient) => Promise<Record<string, unknown>>} */
const whoIs = async (client) => Object(await (await client.fetch("/")).json());

/** @param {string} user */
async function logIn(user) {
  const client = app.client();
  await client.fetch("/login", { method: "POST", body: user });
  return client;
}

test("a gateway lists the objects of its class", async () => {
  for (const key of ["acme", "bolt", "abc"]) await app.object("stock", key).set("open");
  await app.object("orders", "another").place("tea");
  assert.deepEqual(await (await app.fetch("/keys")).json(), { keys: ["abc", "acme"] });
});

test("a request reaches a class, and its message reaches another", async () => {
  assert.deepEqual(await send(await logIn("ada"), callOf("orders", "place", "tea")), ["gateway:shop/ada"]);
  assert.deepEqual(app.messages().map(({ workload, key, method }) => [workload, key, method]), [["stock", "acme", "take"]]);
  assert.deepEqual(await stock.taken(), []);
  await app.deliver();
  assert.deepEqual(stock.$sql("SELECT * FROM items"), [{ name: "tea", sender: "orders", at: app.now() }]);
  assert.deepEqual(orders.$sql("SELECT * FROM items"), [{ name: "tea" }]);
  assert.deepEqual([orders.$state(), stock.$state(), app.messages()], [{ last: "tea" }, {}, []]);
});

test("concurrent calls get a node's replies and errors", async () => {
  app.answersOf("billing", "acme", "total", "3");
  app.answersOf("shop-legacy", "acme", "total", "4");
  const once = { ...callOf("counter", "add"), idempotencyKey: "1" };
  /** @type {[object, unknown][]} */
  const cases = [
    [callOf("orders", "place", "tea"), "anonymous"],
    [callOf("orders", "place", "tea"), { error: "conflict" }],
    // The class waits for longer than the gateway's signal, but its time is its own.
    [callOf("orders", "check", "taken"), []],
    [callOf("orders", "missing"), { error: "invalid" }],
    [callOf("stock", "take", "tea"), { error: "forbidden" }],
    [callOf("unlisted", "total"), { error: "forbidden" }],
    [callOf("billing", "total"), 3],
    [callOf("shop-legacy", "total"), 4],
    [once, 1],
    [once, 1],
    [{ ...once, args: [2] }, { error: "key-reused" }],
    [callOf("counter", "add"), 2],
  ];
  assert.deepEqual(await send(app, ...cases.map(([call]) => call)), cases.map(([, result]) => result));
});

test("each workload has its own settings and modules", async () => {
  assert.deepEqual(await whoIs(app), { label: "gateway", secret: "hush", reads: 1, origin: "https://shop.localhost" });
  assert.deepEqual(await orders.settings(), { label: "orders", secret: "hush", reads: 1 });
  assert.deepEqual(app.workload("orders").config, { LABEL: "orders", TOKEN: "hush" });
  assert.throws(() => app.object("order", "acme"), /runs no workload "order". It runs shop, orders, stock, shipping, counter$/);
});

test("an environment has its own settings, and the same names", async () => {
  await orders.place("tea");
  const production = app;
  app = await world.application({ directory, env: "staging" });
  const staged = /** @type {TestObject<Orders>} */ (app.object("orders", "acme"));
  assert.deepEqual(await staged.settings(), { label: "staging orders", reads: 1 });
  assert.equal((await whoIs(app)).origin, "https://staging.shop.localhost");
  assert.deepEqual(await send(await logIn("ada"), callOf("orders", "place", "tea")), ["gateway:shop/ada"]);
  await app.deliver();
  assert.deepEqual(app.object("stock", "acme").$sql("SELECT sender FROM items"), [{ sender: "orders" }]);

  await assert.rejects(production.fetch("/"), /replaced this application/);
  assert.throws(() => orders.$state(), /replaced this application/);
  await assert.rejects(world.application({ directory, env: "typo" }), /typo/);
});

test("an application shares nothing with world.object", async () => {
  world.reset();
  await world.object(Stock, "acme").$internal.take("alone");
  await stock.$internal.take("together");
  await app.advance("1h");
  assert.deepEqual([await world.object(Stock, "acme").taken(), await stock.taken()], [["alone"], ["together"]]);
  assert.equal(app.now() - world.now(), 60 * MINUTE);
});

test("a class's own tests get its options", () => {
  const words = ["--import", new URL("../testing/register.js", import.meta.url).href, "shipping/alone.test.js"];
  const { status, stdout } = spawnSync(process.execPath, words, { cwd: directory, encoding: "utf8", env: { ...process.env, NODE_TEST_CONTEXT: undefined } });
  assert.equal(status, 0, stdout);
});

test("a large message arrives", async () => {
  const item = "tea ".repeat(200_000);
  await orders.sendTo("stock", "take", item);
  await app.deliver();
  assert.deepEqual(await stock.taken(), [item]);
});

test("a client keeps its cookies until they expire", async () => {
  const [ada, bob] = [await logIn("ada"), await logIn("bob")];
  assert.deepEqual([(await whoIs(ada)).subject, (await whoIs(bob)).subject, (await whoIs(app)).subject], ["ada", "bob", undefined]);
  await app.advance("1m");
  assert.equal((await whoIs(ada)).subject, undefined);
});

test("a query runs in the other class, also if it is async", async () => {
  await stock.$internal.take("tea");
  assert.deepEqual([await orders.check("taken"), await orders.check("takenLater")], [["tea"], ["tea"]]);
  assert.equal(orders.$state().checks, 2);
  await assert.rejects(orders.check("crash"), { workload: "stock", method: "crash", message: "crash of stock/acme (query from orders/acme) failed: a query's bug" });
});

test("only $internal reaches an internal method", async () => {
  await assert.rejects(orders.recheckAll(), /no public method/);
  assert.deepEqual(await orders.$internal.recheckAll(), { workload: "orders", key: "acme" });
  const sender = { workload: "stock", key: "a b" };
  assert.deepEqual(await /** @type {TestObject<Orders>} */ (app.object("orders", "acme", { sender })).$internal.recheckAll(), sender);
  await orders.place("tea");
  await assert.rejects(orders.place("tea"), Conflict);
});

test("a feed gets its state and topics until a recheck fails", async () => {
  await assert.rejects(app.subscribe("/live"), { status: 401 });
  await orders.place("tea");
  await orders.place("milk");
  const [ada, bob] = [await (await logIn("ada")).subscribe("/live"), await (await logIn("bob")).subscribe("/live")];
  await orders.place("sugar");
  await /** @type {TestObject<Orders>} */ (app.object("orders", "other")).place("salt");
  assert.deepEqual(ada.received(), [{ name: "state", data: ["tea"] }, { name: "placed", data: "sugar" }]);

  bob.received();
  await stock.set("gateway:shop/bob");
  await orders.$internal.recheckAll();
  assert.deepEqual([ada.received(), bob.received()], [[{ name: "placed", data: "after the recheck" }], []]);
  assert.deepEqual([ada.closed, bob.closed], [undefined, { reason: "not authorized to call list" }]);
});

test("a socket gets the effects of messages", async () => {
  const socket = await (await logIn("ada")).connect("/socket?item=forged");
  await orders.place("tea");
  await app.deliver();
  await socket.send("count");
  assert.deepEqual(socket.received(), ["gateway:shop/ada watches tea", "took tea", "count: 1"]);
});

test("time runs timers, retries and workflows in order", async () => {
  const [start, statuses] = [app.now(), [503, 500, 204]];
  app.answers("https://customer.example/*", () => ({ status: statuses.shift() ?? 0 }));
  await orders.place("tea", HOOK);
  await orders.tick("30m");
  assert.deepEqual(orders.$timers().map(({ name }) => name), ["tick"]);
  await app.deliver();
  assert.deepEqual(app.fetched().map(({ url, text }) => [url, text]), [[HOOK, "tea"]]);
  await app.advance("2h");
  const taken = stock.$sql("SELECT name, (at - ?) / ? AS minute FROM items", BigInt(start), BigInt(MINUTE));
  assert.deepEqual(taken, [{ name: "tea", minute: 0 }, { name: "tick", minute: 30 }, { name: "box", minute: 63 }]);
  assert.equal((await /** @type {TestObject<Shipping>} */ (app.object("shipping", "tea")).status())?.result, "shipped");
  assert.equal(app.now(), start + 120 * MINUTE);
});

test("grants apply to each workload as on a node", async () => {
  await orders.sendTo("billing", "take", "tea");
  await assert.rejects(orders.sendTo("unlisted", "take", "tea"), /call:unlisted/);
  const allowed = [HOOK, "http://a.internal.example/"];
  const denied = ["http://localhost/", "http://127.0.0.1/", "http://[::ffff:10.0.0.1]/", "http://2130706433/"];
  for (const url of [...allowed, ...denied]) {
    app.answers(url);
    await orders.place(url, url);
  }
  await app.collectFailures(app.deliver);
  assert.deepEqual(app.fetched().map(({ url }) => url).sort(), allowed.sort());
  assert.deepEqual(app.messages().map(({ workload }) => workload), ["billing"]);
});

test("a failed message fails the test, and is retried with backoff", async () => {
  await orders.sendTo("stock", "fail", "a bug");
  await orders.place("tea");
  await assert.rejects(app.deliver(), (error) => {
    assert.match(String(Object(error).stack), /^HandlerFailure: fail of stock\/acme \(message from orders\/acme\) failed: a bug\n.*stock\/handler\.ts:\d+/);
    return Object(error).cause instanceof TypeError;
  });
  await app.deliver();
  assert.equal((await app.collectFailures(() => app.advance("3500ms"))).length, 2);
  assert.deepEqual(await stock.taken(), []);
  await stock.set("fixed");
  await app.advance("1m");
  assert.deepEqual(await stock.taken(), ["tea"]);
});

test("no failure is swallowed", async () => {
  await orders.sendTo("stock", "reject", "a dead letter");
  await assert.rejects(app.deliver(), /reject of stock\/acme .* a dead letter/);

  await assert.rejects(send(app, callOf("stock", "crash")), /crash of stock\/acme failed: a query's bug/);
  await app.collectFailures(async () => assert.deepEqual(await send(app, callOf("stock", "crash")), [{ error: "guest-trap" }]));
  await assert.rejects(app.fetch("/late"), /a waitUntil task failed.*too late/);

  app.answers(HOOK, { status: 500 });
  await orders.place("tea", HOOK);
  await assert.rejects(app.advance("1h"), /shipping\/tea .* the workflow has failed.*status 500/);

  await stock.failLater("1d");
  await assert.rejects(app.advance("2d"), /fail of stock\/acme \(timer later\) failed: a timer's bug/);
  await stock.set("fixed");

  await orders.place("milk", "https://other.example/");
  await assert.rejects(app.collectFailures(app.deliver), /add app\.answers\("https:\/\/other\.example\/"/);
});
