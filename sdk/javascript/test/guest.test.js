// The helper, on `shardloom test-host`: `npm test`.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import * as guest from "../src/index.js";
import { Conflict, Failed, Invalid, json, methods, NotFound, reply, Request, serve, state } from "../src/index.js";
import { erase } from "../src/erasure.js";
import * as expiry from "../src/expiry.js";
import * as messages from "../src/messages.js";
import * as timers from "../src/timers.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

const bytes = (...values) => Uint8Array.from(values);
const request = (body, headers = []) => new Request({ key: "key", method: "", headers, body: guest.encode(body) });

test("what a function returns becomes a reply", () => {
  const text = ["content-type", "text/plain; charset=utf-8"];
  for (const [answer, body, headers] of [
    [undefined, bytes(), []],
    ["é", bytes(0xc3, 0xa9), [text]],
    [bytes(0xff), bytes(0xff), []],
    [json({ a: 1 }), guest.encode('{"a":1}'), [["content-type", "application/json"]]],
    [reply("x", { "x-a": "1" }), bytes(0x78), [["x-a", "1"]]],
    [reply("", [["x-a", "1"], ["x-a", "2"]]), bytes(), [["x-a", "1"], ["x-a", "2"]]],
  ]) {
    const got = world.call(serve(() => answer), "key");
    assert.deepEqual([got.body, got.headers], [body, headers]);
  }
});

test("each failure is its case of the variant", () => {
  for (const [Failure, tag] of [
    [Invalid, "invalid"],
    [NotFound, "not-found"],
    [Conflict, "conflict"],
    [Failed, "failed"],
  ]) {
    const handler = serve(() => {
      throw new Failure("why");
    });
    assert.throws(() => world.call(handler, "key"), { tag, val: "why" });
  }
  assert.deepEqual(world.logged, []);
});

test("another exception is logged and goes on to trap", () => {
  const handler = serve(() => {
    throw new RangeError("gone");
  });
  assert.throws(() => world.call(handler, "key"), RangeError);
  assert.equal(world.logged.length, 1);
  assert.equal(world.logged[0].level, "error");
  assert.match(world.logged[0].message, /^RangeError: gone\n[^]*guest\.test\.js/);
});

test("what is no reply is a mistake of the guest", () => {
  for (const answer of [{}, null, 1]) {
    assert.throws(() => world.call(serve(() => answer), "key"), TypeError);
  }
  assert.throws(() => json(undefined), TypeError);
});

test("a method picks its function, and another is invalid", () => {
  const handler = methods({ a: () => "of a", b: () => "of b" });
  assert.equal(world.call(handler, "key", "b").text, "of b");
  const invalid = { tag: "invalid", val: 'there is no method "c\\"": a, b' };
  assert.throws(() => world.call(handler, "key", 'c"'), invalid);
  assert.throws(() => world.call(handler, "key", "toString"), { tag: "invalid" });
});

test("the body is read as text and JSON", () => {
  assert.deepEqual(request('{"é":1}').json(), { é: 1 });
  assert.throws(() => request("{").json(), Invalid);
  const broken = new Request({ key: "key", method: "", headers: [], body: bytes(0xff) });
  assert.throws(() => broken.text(), Invalid);
  assert.equal(request("", [["x-a", "1"], ["x-a", "2"]]).header("X-A"), "1");
  assert.equal(request("").header("x-a"), undefined);
});

test("text, bytes and JSON come back from the state as they went", () => {
  state.set("text", "é");
  state.set(bytes(0xff), bytes(0, 0xff));
  state.setJson("json", { a: [1, null, "é"] });
  assert.equal(state.getText("text"), "é");
  assert.deepEqual(state.get(bytes(0xff)), bytes(0, 0xff));
  assert.deepEqual(state.getJson("json"), { a: [1, null, "é"] });
  assert.deepEqual([state.get("none"), state.getText("none"), state.getJson("none")], [undefined, undefined, undefined]);
  state.delete("text");
  state.delete("text");
  assert.equal(state.get("text"), undefined);
});

test("an empty text is there, and none is not", () => {
  state.set("empty", "");
  assert.equal(state.getText("empty"), "");
});

test("a value that is not text is failed", () => {
  state.set("key", bytes(0xff));
  assert.throws(() => state.getText("key"), Failed);
});

test("a scan goes over all pages in order", () => {
  for (let number = 0; number < 2500; number++) state.set(`k${String(number).padStart(4, "0")}`, String(number));
  state.set("j", "before");
  state.set("l", "after");
  const keys = (range) => [...state.scan(range)].map((row) => row.keyText());
  assert.deepEqual([...state.scan({ prefix: "k" })].map((row) => row.json()), [...Array(2500).keys()]);
  assert.equal(keys({ prefix: "k", limit: 1500 }).at(-1), "k1499");
  assert.deepEqual(keys({ start: "k2499", end: "l" }), ["k2499"]);
  assert.deepEqual(keys({ start: "k2499" }), ["k2499", "l"]);
  assert.deepEqual(keys({ end: "k0001" }), ["j", "k0000"]);
  assert.deepEqual(keys({ limit: 0 }), []);
  assert.equal(keys().length, 2502);
  assert.throws(() => keys({ prefix: "a", start: "b" }), TypeError);
});

test("a prefix of the highest bytes has no end", () => {
  for (const key of [bytes(0xfe, 0xff), bytes(0xff), bytes(0xff, 0xff), bytes(0xff, 0xff, 1)]) state.set(key, "");
  const keys = (prefix) => [...state.scan({ prefix })].map((row) => row.key);
  assert.deepEqual(keys(bytes(0xff, 0xff)), [bytes(0xff, 0xff), bytes(0xff, 0xff, 1)]);
  assert.deepEqual(keys(bytes(0xfe, 0xff)), [bytes(0xfe, 0xff)]);
});

test("a write that is not taken is a refusal", () => {
  assert.throws(() => state.set("key", "x".repeat((8 << 20) + 1)), /the value has 8388609 bytes/);
  assert.throws(() => state.delete("k".repeat(1025)), Invalid);
  assert.throws(() => state.set("key", 1), TypeError);
  world.full = true;
  assert.throws(() => state.set("key", "x"), Failed);
});

test("what a failed call wrote is gone", () => {
  state.set("key", "old");
  const handler = serve(({ key }) => {
    state.set(key, "new");
    throw new Failed("after the write");
  });
  assert.throws(() => world.call(handler, "key"), { tag: "failed" });
  assert.equal(state.getText("key"), "old");
});

test("a timer calls its method once when it is due", async () => {
  const handler = methods({
    hold: ({ key, body }) => {
      state.set(key, body);
      timers.set("release", { after: 600_000 }, "release", "over");
    },
    release: (request) => {
      state.delete(request.key);
      return `${request.header("shardloom-from")}: ${request.text()}`;
    },
  });
  world.call(handler, "12A", "hold", "Ada");
  const begun = world.now();
  assert.deepEqual([await world.advance(599_999), state.getText("12A")], [[], "Ada"]);
  const [ended] = await world.advance(1);
  assert.deepEqual([ended.text, state.get("12A")], ["timer release: over", undefined]);
  assert.deepEqual([world.timers("12A"), await world.advance(10_000)], [[], []]);
  assert.equal(world.now(), begun + 610_000);
});

test("a nightly timer keeps its hour through daylight saving", async () => {
  const dates = { every: "1 day", first: "2030-03-30 03:00" };
  const handler = methods({
    start: (request) => timers.repeat("nightly", { ...dates, zone: request.text() }, "report", "due"),
    report: (request) => `${request.text()} ${new Date().toISOString()}`,
  });
  assert.throws(() => world.call(serve(() => timers.repeat("nightly", dates, "report")), "key"), TypeError);
  assert.throws(() => world.call(handler, "key", "start", "Europe/Nowhere"), { tag: "failed", val: /Europe\/Nowhere/ });
  world.call(handler, "key", "start", "Europe/Berlin");
  const ended = await world.advance(Date.parse("2030-04-01T00:00Z") - world.now());
  assert.deepEqual(ended.map(({ text }) => text), ["due 2030-03-30T02:00:00.000Z", "due 2030-03-31T01:00:00.000Z"]);
});

test("a timer's date is a number of milliseconds or a Date", () => {
  const now = world.now();
  for (const [due, dueAt, every] of [
    [{ after: 1.4 }, now + 1, undefined],
    [{ at: now + 7 }, now + 7, undefined],
    [{ at: new Date(now + 5) }, now + 5, undefined],
    [{ at: 0 }, 0, undefined],
    [{ every: 100, after: undefined }, now + 100, 100],
  ]) {
    world.call(serve(() => timers.set("name", due, "method")), "key");
    assert.deepEqual(world.timers("key"), [{ name: "name", dueAt, every, method: "method", body: bytes() }]);
  }
});

test("what is no date is a mistake of the guest", () => {
  const mistake = (error) => error instanceof TypeError || error instanceof RangeError;
  const wrong = [{ after: -1 }, { after: null }, { after: "1" }, { at: new Date("no date") }, { after: new Date() }];
  for (const due of [{}, { after: 1, every: 100 }, ...wrong, { after: Infinity }]) {
    assert.throws(() => world.call(serve(() => timers.set("name", due, "method")), "key"), mistake);
  }
  assert.deepEqual(world.timers("key"), []);
});

test("each key has its own timers, and a call sees what it has set", () => {
  const fill = (first) => {
    for (let number = first; number < first + 600; number++) timers.set(String(number).padStart(4, "0"), { after: 1 }, "");
  };
  const change = serve(() => {
    fill(600);
    const cancelled = [timers.cancel("0000"), timers.cancel("0000")];
    const names = timers.all().map((timer) => timer.name);
    return json([cancelled, names.length, names[0], names.at(-1)]);
  });
  for (const key of ["a", "b"]) {
    world.call(serve(() => fill(0)), key);
    assert.equal(world.call(change, key).text, '[[true,false],1199,"0001","1199"]');
  }
  assert.deepEqual([world.timers("a").length, world.timers("c")], [1199, []]);
});

test("a failed call sets and cancels no timer", () => {
  world.call(serve(() => timers.set("old", { after: 1 }, "")), "key");
  const fail = serve(() => {
    timers.cancel("old");
    timers.set("new", { after: 1 }, "");
    throw new Failed("after that");
  });
  assert.throws(() => world.call(fail, "key"), { tag: "failed" });
  assert.deepEqual(world.timers("key").map((timer) => timer.name), ["old"]);
});

test("a refused timer is set aside, and a repeated one goes on", async () => {
  const begun = world.now();
  const handler = serve(({ method }) => {
    if (method === "refuse") {
      state.set("written", "");
      throw new Conflict("as asked");
    }
    timers.set("often", { every: 2000 }, "refuse");
    timers.set("once", { after: 1000 }, "refuse");
  });
  world.call(handler, "key");
  assert.deepEqual(await world.advance(5000), Array(3).fill({ tag: "conflict", val: "as asked" }));
  assert.deepEqual(world.timers("key").map((timer) => timer.dueAt), [begun + 6000, undefined]);
  assert.equal(state.get("written"), undefined);
});

test("timers fire in order, and may set themselves again", async () => {
  const handler = serve((request) => {
    const chain = `${request.text()}1`;
    if (request.method === "begin") timers.set("a", { every: 1000 }, "");
    if (request.method !== "" && chain.length <= 3) timers.set("b", { after: 2000 }, "chain", chain);
    return request.text();
  });
  world.call(handler, "key", "begin");
  const ended = await world.advance(6000);
  assert.deepEqual(ended.map((reply) => reply.text), ["", "", "1", "", "", "11", "", "", "111"]);
  assert.deepEqual(world.timers("key").map((timer) => timer.name), ["a"]);
});

test("a timer whose call traps stays as it was", async () => {
  const handler = serve(({ method }) => {
    if (method) throw new RangeError("gone");
    timers.set("name", { after: 1 }, "trap");
  });
  world.call(handler, "key");
  const before = world.timers("key");
  await assert.rejects(world.advance(1), RangeError);
  assert.deepEqual(world.timers("key"), before);
});

test("a timer that is not taken is a refusal", () => {
  const refused = (words, { key = "key", name = "name", due = { after: 1 }, method = "", body = "" }, tag = "failed") => {
    const handler = serve(() => timers.set(name, due, method, body));
    assert.throws(() => world.call(handler, key), { tag, val: words });
  };
  refused("the call's key is 513 bytes; timers require a key of at most 512 bytes", { key: "k".repeat(513) });
  refused("the call's key contains a zero byte; timers do not support such keys", { key: "a\0b" });
  refused("a timer name must be 1 to 255 bytes, got 256", { name: "é".repeat(128) });
  for (const name of ["a\n", "\x80"]) refused("a timer name must not contain control characters", { name });
  refused("a timer interval must be at least 100 ms, got 99 ms", { due: { every: 99 } });
  refused("the method of a timer must be at most 1024 bytes, got 1025", { method: "m".repeat(1025) });
  refused("the body is 49153 bytes; the limit for a timer is 49152", { body: "x".repeat(49153) }, "invalid");
  world.full = true;
  refused("this shard has no room for more keys", {});
});

test("a value is gone after its time, unless it is written again", async () => {
  world.call(
    serve(() => {
      for (const key of ["gone", "good", "later"]) state.set(key, "1", expiry.after(1000));
      state.setJson("json", [1], expiry.after(1000.4));
      state.set("good", "2");
      state.set("later", "2", expiry.after(2000));
      return state.getText("gone");
    }),
    "key",
  );
  const rows = () => [...state.scan()].map((row) => `${row.keyText()} ${row.text()}`);
  await world.advance(999);
  assert.deepEqual(rows(), ["gone 1", "good 2", "json [1]", "later 2"]);
  await world.advance(1);
  assert.deepEqual(rows(), ["good 2", "later 2"]);
  await world.advance(1_000_000);
  assert.deepEqual(rows(), ["good 2"]);
});

test("a timer that is due when a value expires finds it gone", async () => {
  const handler = serve(({ key, method }) => {
    if (method) return state.getText(key) ?? "gone";
    state.set(key, "here", expiry.after(2000));
    timers.set("name", { every: 1000 }, "look");
  });
  world.call(handler, "key");
  assert.deepEqual((await world.advance(2000)).map((reply) => reply.text), ["here", "gone"]);
});

test("nothing is erased where the state belongs to the shard", () => {
  assert.throws(() => world.call(serve(erase), "key"), { tag: "invalid", val: /state-scope object/ });
});

test("a copy of a value that expires stays", async () => {
  state.set("key", "1", expiry.after(1));
  state.set("copy", state.get("key"));
  await world.advance(1);
  assert.deepEqual([state.get("key"), state.getText("copy")], [undefined, "1"]);
});

test("a failed call changes no value's time", async () => {
  state.set("key", "old", expiry.after(1000));
  const handler = serve(({ key }) => {
    state.set(key, "new");
    throw new Failed("after the write");
  });
  assert.throws(() => world.call(handler, "key"), { tag: "failed" });
  assert.equal(state.getText("key"), "old");
  await world.advance(1000);
  assert.equal(state.get("key"), undefined);
});

test("a value that expires is refused as any other, and what is no time is a mistake of the guest", () => {
  const time = expiry.after(1);
  assert.throws(() => state.set("key", "x".repeat((8 << 20) + 1), time), /^Invalid: the value has 8388609 bytes/);
  assert.throws(() => state.set("k".repeat(1025), "", time), Invalid);
  for (const wrong of [1000, { after: 1000 }, null]) assert.throws(() => state.set("key", "x", wrong), TypeError);
  for (const wrong of [-1, NaN, Infinity, "1", undefined]) assert.throws(() => expiry.after(wrong), RangeError);
  world.full = true;
  assert.throws(() => state.set("key", "x", time), /^Failed: this shard has no room for more keys/);
  assert.equal(state.get("key"), undefined);
});

test("messages wait in the order in which they were sent, with those for other workloads", async () => {
  const handler = serve(({ method }) => {
    if (method === "got") return;
    messages.send("b", "got", "é");
    messages.sendTo("billing", "ada", "pay", bytes(0, 0xff));
    messages.send("a", "got");
  });
  world.call(handler, "a");
  const billing = { workload: "billing", key: "ada", method: "pay", body: bytes(0, 0xff) };
  assert.deepEqual(world.messages(), [
    { workload: "test", key: "b", method: "got", body: bytes(0xc3, 0xa9) },
    billing,
    { workload: "test", key: "a", method: "got", body: bytes() },
  ]);
  assert.equal((await world.deliver()).length, 2);
  assert.deepEqual([world.messages(), await world.deliver()], [[billing], []]);
});

test("messages are carried out in order, with those that they send in turn, and know their sender", async () => {
  const handler = serve((request) => {
    const { key, sender, method } = request;
    const left = Number(request.text());
    if (left > 0) for (const one of ["x", "y"]) messages.send(`${key}${one}`, "pass", String(left - 1));
    return json([method, key, sender ?? null]);
  });
  world.call(handler, "é /%", "begin", "2");
  const passed = (key, from) => JSON.stringify(["pass", key, { workload: "test", key: from }]);
  const [x, y] = ["é /%x", "é /%y"];
  assert.deepEqual((await world.deliver()).map((ended) => ended.text), [
    passed(x, "é /%"),
    passed(y, "é /%"),
    ...[`${x}x`, `${x}y`].map((key) => passed(key, x)),
    ...[`${y}x`, `${y}y`].map((key) => passed(key, y)),
  ]);
});

test("only a message has a sender", () => {
  const senderOf = (...values) => request("", values.map((value) => ["shardloom-from", value])).sender;
  assert.deepEqual(senderOf("message orders a%20b%2Fc%C3%A9"), { workload: "orders", key: "a b/cé" });
  assert.deepEqual(senderOf("message my orders "), { workload: "my orders", key: "" });
  const none = [senderOf(), senderOf("timer message a b"), senderOf("message a"), senderOf("message a %ff")];
  assert.deepEqual(none, Array(4).fill(undefined));
});

test("the header of a message has its key as on a node", async () => {
  const handler = serve((request) => (request.method ? messages.send("b", "") : request.header("shardloom-from")));
  world.call(handler, "a-b_c.~!*'()é", "begin");
  assert.equal((await world.deliver())[0].text, "message test a%2Db%5Fc%2E%7E%21%2A%27%28%29%C3%A9");
});

test("a message that is refused is told and does not come again, and nothing of its call is sent", async () => {
  const handler = serve(({ method }) => {
    if (method === "note") return "noted";
    messages.send("b", method === "begin" ? "refuse" : "note");
    if (method === "refuse") throw new Conflict("as asked");
    messages.send("b", "note");
  });
  world.call(handler, "a", "begin");
  const [refused, noted, ...more] = await world.deliver();
  assert.deepEqual([refused, noted.text, more], [{ tag: "conflict", val: "as asked" }, "noted", []]);
  assert.deepEqual([world.messages(), await world.deliver()], [[], []]);
  assert.throws(() => world.call(handler, "a", "refuse"), { tag: "conflict" });
  assert.deepEqual(world.messages(), []);
});

test("a message whose call traps stays before the others", async () => {
  const handler = serve(({ method }) => {
    if (method === "trap") throw new RangeError("gone");
    for (const next of ["trap", "other"]) messages.send("b", next);
  });
  world.call(handler, "a", "begin");
  await assert.rejects(world.deliver(), RangeError);
  assert.deepEqual(world.messages().map((message) => message.method), ["trap", "other"]);
});

test("a timer sends messages, and a message sets timers", async () => {
  const handler = serve(({ key, method }) => {
    if (method === "begin") timers.set("name", { after: 1 }, "send");
    if (method === "send") messages.send(`${key}b`, "begin");
  });
  world.call(handler, "a", "begin");
  await world.advance(1);
  assert.equal((await world.deliver()).length, 1);
  assert.deepEqual([world.timers("a").length, world.timers("ab").length], [0, 1]);
});

test("a call can send two messages of 1 MiB, beside its small ones", () => {
  const send = (count) => serve(() => {
    for (let small = 0; small < 20; small++) messages.send("key", "small", "x".repeat(48 << 10));
    for (let large = 0; large < count; large++) messages.send("key", "large", "x".repeat(2 ** 20));
  });
  assert.throws(() => world.call(send(3), "from"), { val: /^the message "large" to "key" in test .* send them from several calls$/ });
  world.call(send(2), "from");
  assert.deepEqual(world.messages().slice(20).map(({ body }) => body.length), [2 ** 20, 2 ** 20]);
});

test("a message that is not taken is a refusal", () => {
  const refused = (words, { from = "from", key = "key", method = "", body = "" }, tag = "failed") => {
    const handler = serve(() => messages.send(key, method, body));
    assert.throws(() => world.call(handler, from), { tag, val: words });
  };
  refused("the message's key is 513 bytes; messages require a key of at most 512 bytes", { key: "k".repeat(513) });
  refused("the call's key contains a zero byte; messages do not support such keys", { from: "a\0b" });
  refused("the method of a message must be at most 1024 bytes, got 1025", { method: "m".repeat(1025) });
  refused('the message "m" to "key" in test has a body of 1048577 bytes; the limit is 1048576', { method: "m", body: "x".repeat(2 ** 20 + 1) }, "invalid");
  world.full = true;
  refused("this shard has no room for more keys", {});
});

test("a message to a workload that is not granted is a refusal", () => {
  const handler = serve(({ method }) => messages.sendTo(method, "key", ""));
  world.grants = ["call:billing"];
  for (const workload of ["billing", "test"]) world.call(handler, "key", workload);
  const words = 'test is not allowed to send messages to "other": deploy it with --grant call:other';
  assert.throws(() => world.call(handler, "key", "other"), { tag: "failed", val: words });
  assert.deepEqual(world.messages().map((message) => message.workload), ["billing", "test"]);
});

test("what is no text is no key of a message", () => {
  for (const send of [
    () => messages.send(undefined, "method"),
    () => messages.send("key", 1),
    () => messages.sendTo(undefined, "key", "method"),
    () => messages.send("key", "method", {}),
  ]) {
    assert.throws(() => world.call(serve(send), "key"), TypeError);
  }
  assert.deepEqual(world.messages(), []);
});

test("place, settings and log are the host's", () => {
  world.config.greeting = "hello";
  world.place.epoch = 9n;
  assert.equal(guest.config("greeting"), "hello");
  assert.equal(guest.config("none"), undefined);
  assert.equal(guest.place().epoch, 9);
  world.unreadable = "gone";
  assert.throws(() => guest.config("greeting"), /^Failed: the setting greeting cannot be read: gone$/);
  guest.log.warn(1, "here");
  assert.deepEqual(world.logged, [{ level: "warn", context: "here", message: "1" }]);
});

test("placement returns the pool, zone and labels", () => {
  assert.deepEqual(guest.placement(), { pool: "default", zone: "", labels: {} });
  world.placement = { pool: undefined, zone: "fra-1", labels: { region: "eu" } };
  assert.deepEqual(guest.placement(), world.placement);
});

test("UTF-8 is encoded and decoded as the platform does", () => {
  const encoder = new TextEncoder();
  for (const text of ["", "plain", "é", "€uro", "a𝄞b", "\u{10ffff}\0", "x".repeat(10_000) + "𝄞", "\ud800 alone"]) {
    assert.deepEqual(guest.encode(text), encoder.encode(text));
    assert.equal(guest.decode(encoder.encode(text)), new TextDecoder().decode(encoder.encode(text)));
  }
});

test("what is not UTF-8 is refused as the platform does", () => {
  const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  for (let first = 0x80; first < 0x100; first++) {
    for (const rest of [[], [0x80], [0x80, 0x80], [0x9f, 0xbf], [0xa0, 0x80], [0x8f, 0x80, 0x80], [0x90, 0x80, 0x80]]) {
      const input = bytes(first, ...rest);
      let expected;
      try {
        expected = strict.decode(input);
      } catch {
        expected = undefined;
      }
      assert.equal(guest.decode(input), expected, `${input}`);
    }
  }
});

test("a handler sees the time of its world, and the test that of the machine", async () => {
  const tell = serve(() => `${Date.now()} ${new Date().toISOString()} ${new Date(0).getTime()} ${new Date() instanceof Date}`);
  await world.advance(1500);
  assert.equal(world.call(tell, "key").text, "1893456001500 2030-01-01T00:00:01.500Z 0 true");
  assert.notEqual(Date.now(), world.now());
});
