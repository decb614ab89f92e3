// The typed client against real nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import { connect, createServer } from "node:net";
import { after, before, describe, it } from "node:test";

import { BadCall, Client, Conflict, GuestFault, InDoubt, Invalid } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

const CLASSES = "../../sdk/client-javascript/test/classes";
const { WebSocket } = createRequire(new URL("../../../sdk/client-javascript/", import.meta.url))("ws");

/** Forwards connections to a node. It can cut them, or lose the next response. */
async function relayTo(url) {
  const { hostname, port } = new URL(url);
  const clients = new Set();
  const relay = { losesResponse: false, cut: () => clients.forEach((client) => client.destroy()) };
  const server = createServer((client) => {
    const node = connect(Number(port), hostname);
    clients.add(client);
    for (const [one, other] of [[client, node], [node, client]]) one.on("error", () => {}).on("close", () => other.destroy());
    client.pipe(node).on("data", (data) => {
      if (!relay.losesResponse) return client.write(data);
      relay.losesResponse = false;
      client.destroy();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return Object.assign(relay, { url: `http://127.0.0.1:${server.address().port}`, close: () => (relay.cut(), server.close()) });
}

/** Reads updates up to the first one that matches. */
async function next(updates, matches) {
  for (;;) {
    const { value } = await updates.next();
    if (matches(value)) return value;
  }
}

describe("client.object", { timeout: 600_000 }, () => {
  let node, relay, client;
  const stop = new AbortController();
  const object = (workload, key) => client.object(workload, key, { signal: stop.signal });

  before(async () => {
    node = await TestNode.start();
    await node.deploy("rooms", `${CLASSES}/room.ts`);
    await node.deploy("orders", `${CLASSES}/order.ts`);
    relay = await relayTo(node.url(""));
    client = new Client(relay.url, { WebSocket });
  });

  after(async () => {
    stop.abort();
    relay?.close();
    await node?.stop();
  });

  it("calls methods and queries", async () => {
    const room = object("rooms", "café / 1?");
    assert.deepEqual(await room.say("hi", undefined), { number: 1, text: "hi" });
    await room.say("😀", "!");
    assert.deepEqual(await room.history(1), [{ number: 2, text: "😀!" }]);
    assert.deepEqual(await room.receipt(), { total: 5, price: "5 EUR" });
    assert.equal(await room.clear(), undefined);
    assert.deepEqual(await room.history(), []);
  });

  it("throws typed errors", async () => {
    const room = object("rooms", "errors");
    await assert.rejects(room.say(""), (error) => error instanceof Conflict && error.detail === "say something");
    await assert.rejects(room.shout(), Invalid);
    await assert.rejects(room.expire(), BadCall);
    await assert.rejects(room.crash(), GuestFault);
    await assert.rejects(room.receipt.subscribe().next(), /is not a query/);
    await assert.rejects(object("missing", "a").say(), BadCall);
  });

  it("applies a call once when its response is lost", async () => {
    const room = object("rooms", "retries");
    relay.losesResponse = true;
    assert.deepEqual(await room.say("once"), { number: 1, text: "once" });
    assert.equal(relay.losesResponse, false);
    const say = room.say.with({ idempotencyKey: "line-2" });
    assert.deepEqual(await say("twice"), await say("twice"));
    assert.equal((await room.history()).length, 2);
  });

  it("waits for as long as the class allows, unless the call has a timeout", async () => {
    const long = object("rooms", "long").sayAfter(12_000, "late");
    await assert.rejects(object("rooms", "short").sayAfter.with({ timeout: 1000 })(5000, "late"), InDoubt);
    // The retry of a call that is still running gets that call's result.
    relay.cut();
    assert.deepEqual(await long, { number: 1, text: "late" });
    assert.equal((await object("rooms", "long").history()).length, 1);
  });

  it("subscribes with arguments, and resumes without a gap", async () => {
    const room = object("rooms", "live");
    for (const text of ["a", "b"]) await room.say(text);
    const updates = room.history.subscribe(1);
    assert.deepEqual((await updates.next()).value.data, [{ number: 2, text: "b" }]);
    await room.say("c");
    const events = [await next(updates, ({ kind }) => kind !== "hint")];
    relay.cut();
    await room.say("d");
    events.push(await next(updates, ({ kind }) => kind !== "hint"));
    updates.close();
    await room.say("e");
    const resumed = room.history.with({ after: updates.lastId }).subscribe(1);
    events.push(await next(resumed, ({ kind }) => kind !== "hint"));
    assert.deepEqual(events.map(({ topic, data }) => `${topic} ${data.text}`), ["said c", "said d", "said e"]);

    let hint;
    next(resumed, ({ kind }) => kind === "hint").then((update) => (hint = update));
    await until("a hint, which can be lost", async () => (await room.say("f"), hint));
    assert.deepEqual([hint.topic, hint.data], ["typing", "f"]);
  });

  it("opens a socket to the hooks", async () => {
    const socket = object("rooms", "sockets").$connect({ params: { name: "ada l" } });
    const message = async () => (await next(socket, ({ kind }) => kind === "message")).data;
    assert.equal(await message(), "welcome, ada l");
    await socket.send("text");
    await socket.send(Uint8Array.of(1, 2));
    assert.deepEqual([await message(), await message()], ["text", Uint8Array.of(1, 2)]);
    await socket.close();
  });

  it("starts, signals and cancels workflows", async () => {
    const order = object("orders", "o1");
    assert.equal(await order.status(), null);
    const updates = order.status.subscribe();
    await updates.next();
    await order.start("tea", 2);
    await assert.rejects(order.start("coffee", 2), Conflict);
    await next(updates, ({ data }) => data.status === "waiting");
    assert.equal(await order.signal("approved", { by: "ada" }), true);
    await next(updates, ({ data }) => data.status === "completed");
    assert.deepEqual((await order.status()).result, { item: "tea", cents: 600, by: "ada" });

    const other = object("orders", "o2");
    await other.start("tea", 1);
    assert.equal(await other.cancel("changed my mind"), true);
    assert.equal((await other.status()).status, "cancelled");
  });
});
