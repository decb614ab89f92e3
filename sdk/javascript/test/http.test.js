// The helper for components of wasi:http, against a world in memory: `npm test`.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, test } from "node:test";

import * as expiry from "../src/expiry.js";
import { bucket, config, HttpError, randomBytes, randomHex, Request, Response, serve } from "../src/http.js";
import * as messages from "../src/messages.js";
import * as timers from "../src/timers.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

const bytes = (...values) => Uint8Array.from(values);
const ask = (answer, target = "/", rest = {}) => world.request(serve(answer), "GET", target, rest);
const of = (target, headers = []) => new Request({ method: "GET", target, headers, body: bytes() });

test("what a function returns becomes a response", async () => {
  const text = ["content-type", "text/plain; charset=utf-8"];
  const json = ["content-type", "application/json"];
  for (const [answer, status, body, headers] of [
    [undefined, 204, bytes(), []],
    ["é", 200, bytes(0xc3, 0xa9), [text]],
    [bytes(0xff), 200, bytes(0xff), []],
    [Promise.resolve("x"), 200, bytes(0x78), [text]],
    [Response.json({ a: 1 }, { status: 201 }), 201, new TextEncoder().encode('{"a":1}'), [json]],
    [new Response("x", { headers: { "Content-Type": "text/x" } }), 200, bytes(0x78), [["content-type", "text/x"]]],
    [new Response(null, { status: 302, headers: [["x-a", "1"], ["x-a", "é"]] }), 302, bytes(), [["x-a", "1"], ["x-a", "é"]]],
  ]) {
    const got = await ask(() => answer);
    assert.deepEqual([got.status, got.body, got.headers], [status, body, headers]);
  }
});

test("what is no response is a mistake of the guest", async () => {
  const wrong = [{}, 1, new Response("", { status: 99 }), new Response("", { headers: { "a b": "c" } })];
  for (const answer of [...wrong, new Response("", { headers: { connection: "close" } })]) {
    await assert.rejects(ask(() => answer), (error) => error instanceof TypeError || error instanceof RangeError);
  }
  assert.throws(() => Response.json(undefined), TypeError);
});

test("an HttpError is a response, and another exception is logged and goes on to trap", async () => {
  const refused = await ask(() => {
    throw new HttpError(409, "not so");
  });
  assert.deepEqual([refused.status, refused.text], [409, "not so\n"]);
  assert.deepEqual(world.logged, []);
  const broken = async () => {
    throw new RangeError("gone");
  };
  await assert.rejects(ask(broken), RangeError);
  assert.match(world.logged[0].message, /^RangeError: gone\n[^]*http\.test\.js/);
});

test("a request is read by its parts", () => {
  const request = of("/a%2Fb//c%20d?x=1&n%C3%A4me=a+b%2B&x=2&y", [
    ["cookie", 'a=1; sid="v w"; b'],
    ["x-one", "1"],
    ["cookie", "late=2=3"],
  ]);
  assert.equal(request.path, "/a%2Fb//c%20d");
  assert.deepEqual(request.segments, ["a/b", "", "c d"]);
  assert.deepEqual(["x", "näme", "y", "z"].map((name) => request.query(name)), ["1", "a b+", "", undefined]);
  assert.deepEqual(["sid", "late", "b", "c"].map((name) => request.cookie(name)), ["v w", "2=3", "", undefined]);
  assert.deepEqual([request.header("X-One"), request.header("x-two")], ["1", undefined]);
  assert.throws(() => of("/%ff").segments, { status: 400 });
  assert.throws(() => of("/?a=%ff").query("a"), { status: 400 });
  assert.deepEqual(of("/").segments, [""]);
});

test("a body comes whole, and is text or JSON where it should be", async () => {
  const seen = async (body, read) => (await ask((request) => Response.json(read(request) ?? null), "/", { body })).text;
  assert.equal(await seen('{"é":1}', (request) => request.json()), '{"é":1}');
  assert.equal(await seen("", (request) => request.body.length), "0");
  const wrong = await ask((request) => request.text(), "/", { body: bytes(0xff) });
  assert.deepEqual([wrong.status, wrong.text], [400, "the body must be UTF-8\n"]);
  assert.equal((await ask((request) => request.json(), "/", { body: "{" })).status, 400);
});

test("the method, the scheme and the headers are the caller's", async () => {
  const handler = serve((request) => Response.json([request.method, request.scheme, request.authority, request.headers]));
  const told = await world.request(handler, "PURGE", "/", { scheme: "https", headers: { "X-A": "é" } });
  assert.equal(told.text, '["PURGE","https","localhost",[["host","localhost"],["x-a","é"]]]');
});

test("what is kept in a bucket comes back as it went", async () => {
  const [one, other] = [bucket("one"), bucket("other")];
  await ask(() => {
    one.set("text", "é");
    one.set("bytes", bytes(0, 0xff));
    one.setJson("json", { a: [1, null] });
    one.set("empty", "");
  });
  assert.deepEqual([one.getText("text"), one.get("bytes"), one.getJson("json")], ["é", bytes(0, 0xff), { a: [1, null] }]);
  assert.deepEqual([one.getText("empty"), one.get("none"), one.getJson("none")], ["", undefined, undefined]);
  assert.deepEqual([one.has("empty"), one.has("none"), other.has("text")], [true, false, false]);
  one.delete("text");
  one.delete("text");
  assert.deepEqual([...one.keys()], ["bytes", "empty", "json"]);
  assert.throws(() => one.getText("bytes"), { status: 500 });
  assert.deepEqual([one.increment("n"), one.increment("n", -3), one.increment("n", -1.5)], [1, -2, -3]);
  assert.throws(() => one.increment("json"), { status: 500 });
  one.set("most", String(2n ** 63n - 1n));
  assert.throws(() => one.increment("most"), { status: 500, message: "the sum would overflow 64 bits" });
});

test("keys are read over all pages", () => {
  const many = bucket("many");
  for (let number = 0; number < 2500; number++) many.set(String(number).padStart(4, "0"), "");
  const keys = [...many.keys()];
  assert.deepEqual([keys.length, keys[0], keys.at(-1)], [2500, "0000", "2499"]);
});

test("a 5xx response, a thrown HttpError and a trap roll back, and other responses commit", async () => {
  const kept = bucket("kept");
  for (const [status, value] of [[500, undefined], [404, "404"], [503, "404"], [200, "200"]]) {
    await ask(() => {
      kept.set("key", String(status));
      return new Response("after the write", { status });
    });
    const thrown = await ask(() => {
      kept.set("key", "thrown");
      throw new HttpError(status, "after the write");
    });
    assert.deepEqual([thrown.status, kept.getText("key")], [status, value]);
  }
  const trap = () => {
    kept.set("key", "gone");
    throw new TypeError("a trap");
  };
  await assert.rejects(ask(trap));
  assert.equal(kept.getText("key"), "200");
});

test("a write that is not taken is a response of 500 with the host's words", async () => {
  const kept = bucket("kept");
  const long = await ask(() => kept.set("key", "x".repeat((8 << 20) + 1)));
  assert.deepEqual([long.status, long.text], [500, "the value has 8388609 bytes; value_bytes allows 8388608\n"]);
  assert.equal((await ask(() => kept.set("k".repeat(1025), ""))).status, 500);
  world.full = true;
  assert.equal((await ask(() => kept.set("key", "x"))).status, 500);
});

test("a value of a bucket is gone after its time, unless it is written again", async () => {
  const [one, other] = [bucket("one"), bucket("other")];
  await ask(() => {
    for (const key of ["é", "good", "counted"]) one.set(key, "1", expiry.after(1000));
    one.set("good", "2");
    one.increment("counted");
    other.setJson("é", [1], expiry.after(2000));
  });
  await world.advance(999);
  assert.deepEqual([...one.keys()], ["counted", "good", "é"]);
  await world.advance(1);
  assert.deepEqual([[...one.keys()], one.has("é"), other.getJson("é")], [["counted", "good"], false, [1]]);
  await world.advance(1000);
  assert.deepEqual([[...one.keys()], [...other.keys()]], [["counted", "good"], []]);
});

test("a value that expires and is not taken is a response of 500 as any other", async () => {
  const write = (name, key, value) => ask(() => bucket(name).set(key, value, expiry.after(1)));
  const long = await write("kept", "key", "x".repeat((8 << 20) + 1));
  assert.deepEqual([long.status, long.text], [500, "the value has 8388609 bytes; value_bytes allows 8388608\n"]);
  assert.equal((await write("k".repeat(256), "key", "")).text, "the bucket name is 256 bytes; the limit is 255\n");
  await assert.rejects(write("kept", 1, ""), TypeError);
  world.full = true;
  const caught = await ask(() => {
    try {
      bucket("kept").set("key", "x", expiry.after(1));
    } catch (error) {
      return String(error instanceof HttpError && error.message);
    }
  });
  assert.equal(caught.text, "this shard has no room for more keys");
});

test("a timer posts to its path, for the key of the request", async () => {
  const handler = serve((request) => {
    if (request.method === "PUT") timers.set("later", { after: 1 }, "/a%20b/fire?x=1", "over");
    const names = timers.all().map((timer) => timer.name);
    const from = request.header("shardloom-from") ?? null;
    return Response.json([request.method, request.path, request.query("x") ?? null, from, request.text(), names]);
  });
  assert.match((await world.request(handler, "PUT", "/a%20b/set")).text, /\["later"\]/);
  assert.deepEqual(world.timers("a b").map((timer) => timer.method), ["/a%20b/fire?x=1"]);
  const [fired] = await world.advance(1);
  assert.equal(fired.text, '["POST","/a%20b/fire","1","timer later","over",["later"]]');
  await world.request(handler, "PUT", "/", { key: "named" });
  assert.equal(world.timers("named").length, 1);
});

test("requests that are made at once each set the timers of their own key", async () => {
  const handler = serve((request) => timers.set(request.path, { after: 1 }, "/"));
  await Promise.all(["a", "b"].map((key) => world.request(handler, "PUT", `/${key}`)));
  assert.deepEqual(["a", "b"].map((key) => world.timers(key).map((timer) => timer.name)), [["/a"], ["/b"]]);
});

test("a timer that is refused is set aside, and one that fails is tried again", async () => {
  const begun = world.now();
  const handler = serve((request) => {
    if (request.method === "GET") return timers.set("later", { after: 1000 }, "/key", request.query("status"));
    bucket("kept").set("key", "written");
    throw new HttpError(Number(request.text()), "as asked");
  });
  for (const [status, tries, dueAt] of [[409, 1, undefined], [503, 3, begun + 13_000]]) {
    await world.request(handler, "GET", `/key?status=${status}`);
    assert.deepEqual((await world.advance(5000)).map((ended) => ended.status), Array(tries).fill(status));
    assert.deepEqual(world.timers("key").map((timer) => timer.dueAt), [dueAt]);
  }
  assert.equal((await world.advance(100_000_000)).length, 7);
  assert.deepEqual(world.timers("key").map((timer) => timer.dueAt), [undefined]);
  assert.equal(bucket("kept").get("key"), undefined);
});

test("a response of 5xx sets no timer, and one that is not taken is such a response", async () => {
  const handler = serve((request) => {
    timers.set(request.query("name") ?? "", { after: 1 }, "/");
    return new Response("after that", { status: Number(request.query("status")) });
  });
  const refused = await world.request(handler, "GET", "/key?status=404");
  const words = "a timer name must be 1 to 255 bytes, got 0\n";
  assert.deepEqual([refused.status, refused.text], [500, words]);
  for (const [status, set] of [[500, 0], [404, 1]]) {
    await world.request(handler, "GET", `/key?status=${status}&name=a`);
    assert.equal(world.timers("key").length, set);
  }
});

test("a message posts to its path, for its key", async () => {
  const handler = serve((request) => {
    if (request.method === "PUT") messages.send("c d", "/c%20d/got?x=1", "hello");
    const { method, path, sender } = request;
    return Response.json([method, path, request.query("x") ?? null, sender ?? null, request.text()]);
  });
  assert.match((await world.request(handler, "PUT", "/a%20b/send")).text, /,null,""\]$/);
  assert.deepEqual(world.messages().map((message) => message.key), ["c d"]);
  const [got] = await world.deliver();
  assert.equal(got.text, '["POST","/c%20d/got","1",{"workload":"test","key":"a b"},"hello"]');
});

test("a message of 4xx is over, and one of 5xx is tried again before the others for its key", async () => {
  const handler = serve((request) => {
    if (request.method === "POST") throw new HttpError(Number(request.segments[1]), "as asked");
    for (const [key, status] of [["a", 404], ["a", 503], ["a", 409], ["b", 410]]) messages.send(key, `/${key}/${status}`);
  });
  await world.request(handler, "PUT", "/key");
  const delivered = async () => (await world.deliver()).map((ended) => ended.status);
  assert.deepEqual(await delivered(), [404, 503, 410]);
  for (let tries = 2; tries < 10; tries++) assert.deepEqual(await delivered(), [503]);
  assert.deepEqual([await delivered(), await delivered()], [[503, 409], []]);
});

test("a response of 5xx sends no message, and one that is not taken is such a response", async () => {
  const handler = serve((request) => {
    messages.sendTo(request.segments[0], "key", "/");
    return new Response("after that", { status: Number(request.query("status")) });
  });
  world.grants = ["call:billing"];
  const refused = await world.request(handler, "GET", "/other?status=404");
  const words = 'test is not allowed to send messages to "other": deploy it with --grant call:other\n';
  assert.deepEqual([refused.status, refused.text], [500, words]);
  for (const [status, sent] of [[500, 0], [404, 1]]) {
    await world.request(handler, "GET", `/billing?status=${status}`);
    assert.equal(world.messages().length, sent);
  }
});

test("settings and random numbers are the host's", async () => {
  world.config.greeting = "hello";
  assert.deepEqual([config("greeting"), config("none")], ["hello", undefined]);
  world.unreadable = "gone";
  assert.throws(() => config("greeting"), { status: 500, message: "the setting greeting cannot be read: gone" });
  assert.equal(randomBytes(100).length, 100);
  assert.match(randomHex(16), /^[0-9a-f]{32}$/);
  assert.notEqual(randomHex(16), randomHex(16));
});

test("with stream = true, the transaction ends when the response starts", async (context) => {
  async function* body() {
    await new Promise((resolve) => setTimeout(resolve, 1));
    assert.throws(() => messages.send("other", "/"), /after the reply has started/);
    bucket("").set("late", "");
    yield bytes(1);
  }
  const answer = () => {
    bucket("").set("early", "");
    return new Response(body());
  };
  const [before, project] = [process.cwd(), mkdtempSync(join(tmpdir(), "shardloom-"))];
  context.after(() => {
    process.chdir(before);
    rmSync(project, { recursive: true });
  });
  writeFileSync(join(project, "shardloom.toml"), "[deploy]\nstream = true\n");
  process.chdir(project);
  await assert.rejects(ask(answer), /the body is incomplete/);
  assert.match(world.logged[0].message, /transaction ended when the response headers were sent/);
  assert.deepEqual(world.values().map(({ key }) => key), ["early"]);
});
