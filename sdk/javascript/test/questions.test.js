// Questions of both styles, on `shardloom test-host`.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { Hono } from "hono";

import * as feed from "../src/feed.js";
import { serveFetch } from "../src/fetch.js";
import * as http from "../src/http.js";
import { decode, json, methods, NotFound, Request, serve, state } from "../src/index.js";
import * as messages from "../src/messages.js";
import { ask, AskError, askOf } from "../src/questions.js";
import * as timers from "../src/timers.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

/** The answer as text, or why there is none. */
function outcome(asking) {
  try {
    return decode(asking());
  } catch (error) {
    if (!(error instanceof AskError)) throw error;
    return `${error.code}: ${error.words}`;
  }
}

const shop = methods({
  put: ({ key, body }) => state.set(key, body),
  get: ({ key }) => {
    const value = state.get(key);
    if (value === undefined) throw new NotFound("nothing is here");
    return value;
  },
  who: (request) => json([request.key, request.asker, request.sender ?? null, request.text()]),
  trap: () => {
    throw new Error("as asked");
  },
  large: (request) => new Uint8Array(Number(request.text())),
  onward: () => outcome(() => ask("tea", "get")),
  try: (request) => outcome(() => ask(...request.json())),
  "try-of": (request) => outcome(() => askOf(...request.json())),
  change: ({ key, body }) => {
    state.set(key, body);
    const before = ask(key, "get");
    messages.send(key, "put", before);
    return `${decode(before)}, ${state.getText(key)}`;
  },
  insist: ({ key }) => {
    state.set(key, "written");
    ask("nobody", "get");
  },
});
const tried = (...question) => world.call(shop, "ada/ü b", "try", JSON.stringify(question)).text;
const triedOf = (...question) => world.call(shop, "ada", "try-of", JSON.stringify(question)).text;

test("the handler answers the questions to its own workload, and knows who asks", () => {
  world.call(shop, "tea", "put", "3");
  assert.equal(tried("tea", "get"), "3");
  assert.equal(triedOf("test", "tea", "get"), "3");
  assert.deepEqual(JSON.parse(tried("tea", "who", "a body")), ["tea", { workload: "test", key: "ada/ü b" }, null, "a body"]);
});

test("an object that asks itself answers as it was, and its call goes on", async () => {
  world.call(shop, "tea", "put", "old");
  assert.equal(world.call(shop, "tea", "change", "new").text, "old, new");
  assert.equal(world.ask(shop, "tea", "get").text, "new");
  await world.deliver();
  assert.equal(world.ask(shop, "tea", "get").text, "old");
});

test("a handler tells the four ways in which there is no answer", () => {
  assert.equal(tried("tea", "get"), "declined: nothing is here");
  assert.match(tried("tea", "get", "x".repeat(50_000)), /^invalid: ./);
  assert.match(tried("tea", "onward"), /^refused: ./);
  assert.equal(tried("tea", "trap"), "failed: as asked");
  assert.match(tried("tea", "put", "3"), /^failed: ./);
  assert.equal(world.values().length, 0);
  assert.equal(tried("tea", "large", String(2 ** 20)).length, 2 ** 20);
  assert.match(tried("tea", "large", String(2 ** 20 + 1)), /^failed: the query reply is 1048577 bytes/);
});

test("a missing answer that nobody catches refuses the call", async () => {
  const val = 'the query "get" failed (declined): nothing is here';
  assert.throws(() => world.call(shop, "ada", "insist"), { tag: "failed", val });
  assert.equal(world.values().length, 0);
  world.answersOf("catalog", "tea", "get", { error: "declined", words: "nothing is here" });
  const { status, text } = await world.request(http.serve(() => askOf("catalog", "tea", "get")), "POST", "/ada");
  assert.deepEqual([status, text], [500, `${val}\n`]);
});

test("other workloads answer what the test says, and the test sees what they were asked", () => {
  world.answersOf("catalog", "tea", "price", "3");
  world.answersOf("catalog", "cup", "price", { error: "failed", words: "too late" });
  assert.deepEqual([triedOf("catalog", "tea", "price", "EUR"), triedOf("catalog", "cup", "price")], ["3", "failed: too late"]);
  const asked = world.asked().map(({ workload, key, method, text }) => [workload, key, method, text]);
  assert.deepEqual(asked, [["catalog", "tea", "price", "EUR"], ["catalog", "cup", "price", ""]]);
  assert.throws(() => world.answersOf("catalog", "tea", "price", { error: "not-found" }), /one of invalid, refused/);
});

test("a question that the test has not foreseen fails it, also where the handler catches all", async () => {
  const careless = () => {
    http.bucket("").set("a", "1");
    try {
      askOf("catalog", "tea", "price");
    } catch {}
  };
  const advice = /world\.answersOf\("catalog", "tea", "price", /;
  assert.throws(() => world.call(serve(careless), "ada"), advice);
  await assert.rejects(world.request(http.serve(careless), "POST", "/ada"), advice);
  assert.equal(world.values().length, 0);
});

test("a grant to send is none to ask", () => {
  world.answersOf("catalog", "tea", "price", "3");
  world.grants = ["call:catalog"];
  assert.match(triedOf("catalog", "tea", "price"), /^refused: .*--grant ask:catalog/);
  world.grants = ["ask:catalog"];
  assert.equal(triedOf("catalog", "tea", "price"), "3");
});

test("a question of the test is answered or refused, may not write, and may query one level deep", () => {
  assert.throws(() => world.ask(shop, "tea", "get"), { tag: "not-found" });
  assert.throws(() => world.ask(shop, "tea", "put"), /tried to write/);
  assert.equal(world.values().length, 0);
  assert.match(world.ask(shop, "ada", "onward").text, /^declined: ./);
  assert.equal(world.ask(serve((request) => request.header("x-a")), "ada", "", [["x-a", "1"]]).text, "1");
});

test("what is no text is no key of a question", () => {
  assert.throws(() => world.call(serve(() => ask(1, "get")), "ada"), /the key of a query must be a string, got number/);
  assert.throws(() => world.call(serve(() => askOf(undefined, "a", "get")), "ada"), /the workload of a query must be a string/);
});

test("a request tells its sender, its asker and its socket apart", () => {
  for (const [from, expected] of [
    ["message w a%20b", [{ workload: "w", key: "a b" }, undefined, undefined]],
    ["question w a%20b", [undefined, { workload: "w", key: "a b" }, undefined]],
    ["question", [undefined, {}, undefined]],
    ["socket 1f", [undefined, undefined, "1f"]],
    ["timer question", [undefined, undefined, undefined]],
    ["timer socket 1f", [undefined, undefined, undefined]],
  ]) {
    const given = { key: "", method: "", target: "/", headers: [["shardloom-from", from]], body: new Uint8Array() };
    for (const { sender, asker, socket } of [new Request(given), new http.Request(given)]) assert.deepEqual([sender, asker, socket], expected, from);
  }
});

const kept = http.bucket("kept");
const routes = {
  put: (request, key) => kept.set(key, request.body),
  get: (_, key) => kept.get(key) ?? new http.Response("nothing is here", { status: 404 }),
  who: (request) => http.Response.json([request.method, request.query("x"), request.asker, request.text()]),
  status: (request) => new http.Response("so it is", { status: Number(request.text()) }),
  trap: () => {
    throw new Error("as asked");
  },
  fetch: () => fetch("https://api.example.com/").then(() => "sent", (error) => error.code),
  try: (request) => outcome(() => ask(...request.json())),
  copy: (request, key) => kept.set(key, ask(request.text(), `/${request.text()}/get`)),
  later: (_, key) => {
    timers.set("copy", { after: 1000 }, `/${key}/copy`, "tea");
    messages.send("bob", "/bob/copy", "tea");
  },
};
const site = http.serve(async (request) => {
  const [key, route] = await Promise.resolve(request.segments);
  return routes[route](request, key);
});
const requested = async (...question) => (await world.request(site, "POST", "/ada/try", { body: JSON.stringify(question) })).text;

test("a component of wasi:http answers its own questions, which come as a GET", async () => {
  await world.request(site, "PUT", "/tea/put", { body: "3" });
  assert.equal(await requested("tea", "/tea/get"), "3");
  assert.deepEqual(JSON.parse(await requested("tea", "tea/who?x=1", "a body")), ["GET", "1", { workload: "test", key: "ada" }, "a body"]);
});

test("a status from 300 declines a question, and one from 500, a trap or a write fails it", async () => {
  for (const [status, expected] of [[299, /^so it is$/], [300, /^declined: so it is$/], [499, /^declined: so it is$/], [500, /^failed: .*500/]]) {
    assert.match(await requested("tea", "/tea/status", String(status)), expected);
  }
  assert.equal(await requested("tea", "/tea/trap"), "failed: as asked");
  assert.match(await requested("tea", "/tea/put", "3"), /^failed: ./);
  await assert.rejects(world.request(site, "GET", "/tea/put", { question: true }), /tried to write/);
  assert.equal(world.values().length, 0);
});

test("whoever answers sends no request to other hosts", async () => {
  world.answers("https://api.example.com/");
  assert.equal(await requested("tea", "/tea/fetch"), "HTTP-request-denied");
  assert.equal((await world.request(site, "GET", "/tea/fetch")).text, "sent");
});

test("the requests of timers and messages ask, too", async () => {
  await world.request(site, "PUT", "/tea/put", { body: "3" });
  await world.request(site, "POST", "/ada/later");
  const ended = [...(await world.advance(1000)), ...(await world.deliver())];
  assert.deepEqual(ended.map(({ status }) => status), [204, 204]);
  assert.deepEqual(world.values().map(({ key, value }) => `${key} ${decode(value)}`), ["ada 3", "bob 3", "tea 3"]);
  assert.deepEqual([world.timers("ada"), world.messages()], [[], []]);
});

test("a request that asks several times does all else once, and nothing is printed", async (t) => {
  const printed = t.mock.method(console, "error");
  const app = new Hono();
  app.get("/:key", (c) => c.text(c.req.param("key")));
  app.post("/ada", async (c) => {
    const keys = [http.randomHex(8), String(Math.random())];
    kept.increment("count");
    feed.hint("soon", "a");
    http.log.info("asking");
    askOf("catalog", "tea", "price");
    await fetch("https://api.example.com/");
    return c.json(keys.map((key) => decode(ask(key, key)) === key));
  });
  world.answers("https://api.example.com/");
  world.answersOf("catalog", "tea", "price", "3");
  const handler = serveFetch(app.fetch);
  for (const times of [1, 2]) {
    assert.equal((await world.request(handler, "POST", "/ada")).text, "[true,true]");
    assert.deepEqual([world.logged, world.fetched(), world.asked()].map((list) => list.length), [times, times, times]);
  }
  assert.equal(world.told().length, 2);
  assert.equal((await world.request(http.serve(() => String(kept.increment("count", 0))), "POST", "/ada")).text, "2");
  assert.equal(printed.mock.callCount(), 0);
});

test("a request that asks something else in each attempt ends the test", async () => {
  let count = 0;
  const restless = http.serve(({ asker }) => (asker ? "" : ask("tea", `/${count++}`)));
  await assert.rejects(world.request(restless, "POST", "/ada"), /at most 1000 different queries/);
});
