// `client.object` against scripted servers. `tests/packages/test/client.test.js` runs it against real nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { inspect } from "node:util";

import { WebSocket } from "ws";

import { Client, Conflict, InDoubt, Unavailable } from "../client.js";
import { cleanups, closedPort, events, problem, respond, serve, take, test } from "./servers.js";

const json = (value) => respond(200, "application/json", JSON.stringify(value) ?? "");
const DROP = (response) => response.socket.destroy();
const HANG = () => {};

/** Like `serve`, but records bodies, and a step can be a function of the response. `health` answers probes. */
async function node(script, health = (response) => response.end()) {
  const calls = [];
  const http = createServer(async (request, response) => {
    if (request.url === "/healthz") return health(response);
    calls.push({ url: request.url, headers: request.headers, body: String(Buffer.concat(await request.toArray())) });
    const step = script.length > 1 ? script.shift() : script[0];
    if (typeof step === "function") return step(response);
    response.writeHead(step.status, { "content-type": step.type }).end(step.body);
  });
  await once(http.listen(0, "127.0.0.1"), "listening");
  cleanups.push(() => http.close().closeAllConnections());
  const header = (name) => calls.map(({ headers }) => headers[name]);
  return { url: `http://127.0.0.1:${http.address().port}`, calls, header };
}

const roomAt = (servers, options) => new Client(servers.map(({ url }) => url), { WebSocket }).object("chat", "a/b", options);

test("arguments and results are JSON", async () => {
  const server = await node([json({ id: 1 }), json(undefined)]);
  const room = roomAt([server]);
  assert.deepEqual(await room.say("hi", [1], new Date(0)), { id: 1 });
  assert.equal(await room.say(undefined, 2, undefined), undefined);
  await room.clear();
  assert.deepEqual(server.calls.map(({ url, body }) => [url, body]), [
    ["/v1/call/chat/a%2Fb?method=say", '["hi",[1],"1970-01-01T00:00:00.000Z"]'],
    ["/v1/call/chat/a%2Fb?method=say", "[null,2]"],
    ["/v1/call/chat/a%2Fb?method=clear", "[]"],
  ]);
});

test("an argument that is not JSON is rejected before sending", async () => {
  const server = await node([json(1)]);
  for (const value of [1n, NaN, () => {}, Symbol(), new Map(), new Set(), new Uint8Array(1), Promise.resolve()]) {
    await assert.rejects(roomAt([server]).say("hi", { nested: value }), /^TypeError: argument 2 of say is not JSON: "nested" is /);
  }
  assert.deepEqual(server.calls, []);
});

test("an undefined signal value is rejected only for a workflow", async () => {
  const [workflow, other] = [await node([json({ steps: [] })]), await node([json("green")])];
  await assert.rejects(roomAt([workflow]).signal("approved", undefined), /"approved" is undefined/);
  await roomAt([other]).signal("left", undefined);
  assert.deepEqual([workflow, other].map(({ calls }) => calls.some(({ url }) => url.endsWith("=signal"))), [false, true]);
});

test("awaiting, serializing and printing the proxy send nothing", async () => {
  const server = await node([json(1)]);
  const room = roomAt([server]);
  assert.equal(await room, room);
  assert.equal(JSON.stringify(room), "{}");
  assert.equal(`${room}`, "[object chat/a/b]");
  assert.match(inspect(room), /chat\/a\/b/);
  for (const name of [Symbol.iterator, Symbol.asyncIterator, "$$typeof", "__v_isRef"]) assert.equal(room[name], undefined);
  assert.equal(room.say, room.say);
  await room.say();
  assert.equal(server.calls.length, 1);
});

test("methods may have the names of the client's own functions", async () => {
  const server = await node([json(1)]);
  const names = ["with", "subscribe", "connect", "call", "name", "length", "catch"];
  for (const name of names) await roomAt([server])[name]();
  assert.deepEqual(server.calls.map(({ url }) => url.split("=")[1]), names);
});

test("a retry repeats the idempotency key, and a new call does not", async () => {
  const server = await node([DROP, problem(502, "owner-lost", "unknown"), json(1)]);
  const room = roomAt([await closedPort(), server]);
  await room.say();
  await room.say();
  await room.say.with({ idempotencyKey: "order-7" })();
  const keys = server.header("idempotency-key");
  assert.match(keys[0], /^[0-9a-f]{32}$/);
  assert.deepEqual(keys.map((key) => keys.indexOf(key)), [0, 0, 0, 3, 4]);
  assert.equal(keys[4], "order-7");
});

test("a rejection is typed and not retried", async () => {
  const server = await node([problem(409, "conflict", "rolled-back")]);
  await assert.rejects(roomAt([server]).say(), Conflict);
  assert.equal(server.calls.length, 1);
});

test("a call's options override the object's", async () => {
  const server = await node([json(1)]);
  const room = roomAt([server], { timeout: 100_000, headers: { "X-A": "object", "x-b": "object" } });
  await room.say.with({ timeout: undefined })();
  await room.say.with({ timeout: Infinity, headers: { "x-a": "call" } })();
  const [inherited, own] = server.header("shardloom-timeout-ms").map(Number);
  assert.ok(inherited > 10_000 && inherited <= 100_000 && own > 100_000, `${inherited}, ${own}`);
  assert.deepEqual([server.header("x-a"), server.header("x-b")], [["object", "call"], ["object", "object"]]);
});

test("misplaced options are explained", () => {
  const client = new Client("http://127.0.0.1:1");
  assert.throws(() => client.object("chat"), /needs a workload and a key/);
  assert.throws(() => client.object("chat", "a", { idempotencyKey: "k" }), /identifies one call/);
  assert.throws(() => client.object("chat", "a").say.with({ timeout: "5m" }), /number of milliseconds/);
});

test("without a timeout, the workload's timeout ends the call", async () => {
  for (const [executed, type] of [["unknown", InDoubt], ["no", Unavailable]]) {
    const server = await node([problem(504, "deadline-exceeded", executed, executed === "no")]);
    await assert.rejects(roomAt([server]).say(), type);
    assert.deepEqual(server.header("shardloom-timeout-ms"), [undefined]);
  }
});

test("either signal aborts a call", async () => {
  for (const index of [0, 1]) {
    const controllers = [new AbortController(), new AbortController()];
    const server = await node([() => controllers[index].abort(new Error("stop"))]);
    const say = roomAt([server], { signal: controllers[0].signal }).say.with({ signal: controllers[1].signal });
    await assert.rejects(say(), /^Error: stop$/);
    await assert.rejects(say(), /^Error: stop$/);
    assert.equal(server.calls.length, 1);
  }
});

test("a long call leaves a hung node, but not a responsive one", async () => {
  const spare = await node([json("spare")]);
  const hung = await node([HANG], HANG);
  let waiting;
  let probes = 0;
  const slow = await node([(response) => (waiting = response)], (response) => {
    response.end();
    if (++probes === 2) waiting.end('"slow"');
  });
  assert.deepEqual(await Promise.all([roomAt([hung, spare]).say(), roomAt([slow, spare]).say()]), ["spare", "slow"]);
  assert.deepEqual(spare.header("idempotency-key"), hung.header("idempotency-key"));
});

test("a subscription parses updates and resumes", async () => {
  const server = await serve(
    events('event: state\nid: 1\ndata: ["a"]\n\nevent: typing\ndata: "ada"\n\nevent: said\nid: 2\ndata: "b"\n\n'),
    events("event: cleared\nid: 3\ndata:\n\n"),
  );
  const subscription = roomAt([server]).history.subscribe("a b", 5);
  cleanups.push(() => subscription.close());
  assert.deepEqual(await take(subscription, 4), [
    { kind: "state", topic: "state", data: ["a"], id: "1" },
    { kind: "hint", topic: "typing", data: "ada", id: undefined },
    { kind: "event", topic: "said", data: "b", id: "2" },
    { kind: "event", topic: "cleared", data: undefined, id: "3" },
  ]);
  assert.equal(subscription.lastId, "3");
  assert.equal(new URL(server.requests[0].url, server.url).searchParams.get("args"), '["a b",5]');
  assert.equal(server.requests[1].headers["last-event-id"], "2");
});

test("a handler that is not a class is explained", async () => {
  await assert.rejects(roomAt([await node([respond(200, "text/plain", "hi")])]).say(), /use client\.call/);
  await assert.rejects(roomAt([await serve(events("event: state\nid: 1\ndata: hi\n\n"))]).view.subscribe().next(), /use client\.follow/);
});

test("a socket connects to the empty method", async () => {
  const server = await serve((socket) => socket.send("welcome"));
  const socket = roomAt([server], { headers: { "x-a": "1" } }).$connect({ params: { name: "ada" } });
  cleanups.push(() => socket.close());
  assert.equal((await take(socket, 2))[1].data, "welcome");
  assert.deepEqual([server.requests[0].url, server.requests[0].headers["x-a"]], ["/v1/call/chat/a%2Fb?name=ada", "1"]);
});
