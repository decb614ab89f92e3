// Async shard handlers in the test kit. `cluster.test.js` compares it with a node.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { decode, methods, serve, state } from "../src/index.js";
import { ask } from "../src/questions.js";
import * as timers from "../src/timers.js";
import { world } from "../testing/world.js";

const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

beforeEach(() => world.reset());

test("concurrent calls do not interleave", async () => {
  const handler = serve(async ({ key }) => {
    const count = Number(state.getText(key) ?? 0) + 1;
    await sleep(60_000);
    state.set(key, String(count));
    return String(count);
  });
  const replies = await Promise.all([1, 2, 3].map(() => world.call(handler, "key")));
  assert.deepEqual(replies.map(({ text }) => text), ["1", "2", "3"]);
});

test("a timer's call may await", async () => {
  const handler = methods({
    start: () => timers.set("step", { after: 10 }, "step"),
    step: () => sleep(5).then(() => "done"),
  });
  world.call(handler, "key", "start");
  assert.deepEqual((await world.advance(10)).map(({ text }) => text), ["done"]);
});

test("an async handler can query its own workload", async () => {
  const handler = serve(async ({ key, method, body }) => {
    await sleep(1);
    if (method === "get") return state.get(key);
    state.set(key, method === "copy" ? `${decode(ask("a", "get"))}${decode(ask("b", "get"))}` : body);
    return state.get(key);
  });
  await world.call(handler, "a", "set", "1");
  await world.call(handler, "b", "set", "2");
  assert.equal((await world.call(handler, "c", "copy")).text, "12");
  assert.deepEqual(world.logged, []);
});

test("a call that never finishes fails", async () => {
  await assert.rejects(world.call(serve(() => new Promise(() => {})), "key"), /the call can never finish/);
  await assert.rejects(world.call(serve(() => new Promise(() => setInterval(() => {}, 60_000))), "key"), /still waiting after 15 minutes/);
});

test("headers given as an object make a call a WebSocket message", () => {
  const handler = serve((request) => `${request.socket} ${request.frame} ${request.param("name")}`);
  const headers = { "shardloom-from": "socket 1", "Shardloom-Frame": "text", "shardloom-params": "name=ada" };
  assert.equal(world.call(handler, "key", "room", "hello", headers).text, "1 text ada");
});

test("a cycle of causes is logged once", async () => {
  const error = new AggregateError([new Error("inner")], "outer");
  error.errors[0].cause = error;
  await assert.rejects(world.call(serve(() => Promise.reject(error)), "key"), /outer/);
  assert.deepEqual(world.logged[0].message.match(/^caused by: .*/gm), ["caused by: Error: inner"]);
});
