// Gateways under the test kit, and their build.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, test } from "node:test";

import { Conflict, forward, listKeys, object } from "../../client-javascript/gateway.js";
import { SDK, survey } from "../bin/bundle.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

const respond = (fetch, headers = {}) => world.request({ fetch }, "GET", "/?user=eve", { headers });

test("text that cannot be sent is named", async () => {
  await assert.rejects(async () => object("w", "k").add.with({ idempotencyKey: "😀" })(), { name: "TypeError", message: /^idempotencyKey has a character/ });
  await assert.rejects(async () => object("w", "k", { subject: "\ud83d" }).add(), { name: "TypeError", message: /^the subject .* lone surrogate/ });
});

test("a key stays a key, and the subject is recorded", async () => {
  for (const key of ["..", ".", "../x", "a?b", "a/b#c", "%2e%2e", "é +"]) {
    world.answersOf("rooms", key, "say", "7");
    const { text } = await respond(async () => Response.json(await object("rooms", key, { subject: "Zoë/%" }).say("hi")));
    assert.equal(text, "7");
    const call = world.asked().at(-1);
    assert.deepEqual([call.key, call.subject, call.text], [key, "Zoë/%", '["hi"]']);
  }
  assert.deepEqual(world.fetched(), []);
});

test("a call with a body over the node's limit is rejected", async () => {
  world.answersOf("rooms", "a", "say", "7");
  await respond(async () => {
    for (const [character, bytes] of [["x", 1], ["é", 2], ["€", 3]]) {
      const count = Math.floor(((8 << 20) - '[""]'.length) / bytes);
      assert.equal(await object("rooms", "a").say(character.repeat(count)), 7);
      await assert.rejects(object("rooms", "a").say(character.repeat(count + 1)), { code: "too-large", executed: "no" });
    }
    return new Response();
  });
  assert.equal(world.asked().length, 3);
});

test("only the option sets the subject", async () => {
  world.answersOf("rooms", "a", "say", "");
  await respond(async () => {
    await object("rooms", "a", { headers: { "Shardloom-Subject": "eve" } }).say();
    await object("rooms", "a", { subject: "ada" }).say.with({ timeout: 100 })();
    await assert.rejects(object("rooms", "a", { subject: null }).say(), /must be a string/);
    assert.equal((await fetch("http://shardloom.internal/v1/call/rooms/a?method=say")).status, 403);
  });
  assert.deepEqual(world.asked().map(({ subject }) => subject), ["", "ada"]);
});

test("a redirect drops the subject", async () => {
  world.answers("https://example.test/", { status: 307, headers: { location: "http://shardloom.internal/v1/call/rooms/a" } });
  const { status } = await respond(() => fetch("https://example.test/", { headers: { "shardloom-subject": "ada" } }));
  assert.equal(status, 403);
});

test("calls reject with the client's errors", async () => {
  world.grants = ["invoke:rooms"];
  world.answersOf("rooms", "a", "say", { error: "declined", code: "conflict", words: "taken" });
  await respond(async () => {
    await assert.rejects(object("rooms", "a").say(), (error) => error instanceof Conflict && error.detail === "taken");
    await assert.rejects(object("other", "a").say(), { code: "forbidden", executed: "no" });
  });
  await assert.rejects(respond(() => object("rooms", "b").say().catch(() => {})), /add world\.answersOf\("rooms", "b", "say"/);
});

test("a call that could reach another object or user is not sent", async () => {
  await respond(async () => {
    await assert.rejects(object("rooms", "\ud800").say(), /the key is not valid Unicode/);
    await assert.rejects(object("rooms", NaN).say(), /the key must be a string/);
    await assert.rejects(object("rooms", "a", { subject: "\ud800" }).say(), /the subject is not valid Unicode/);
    await assert.rejects(object("rooms", "a").say.with({ idempotencykey: "1" })(), /unknown option "idempotencykey"/);
    await assert.rejects(object("rooms", "a", { signal: AbortSignal.abort() }).say(), { name: "AbortError" });
  });
  assert.deepEqual(world.asked(), []);
});

test("calls that are not awaited are sent in order, unless they are aborted in the queue", async () => {
  world.answersOf("rooms", "a", "say", "");
  const numbers = Array.from({ length: 300 }, (_, number) => number);
  await respond(async () => {
    for (const number of numbers) object("rooms", "a").say(number);
    const controller = new AbortController();
    const aborted = object("rooms", "a", { signal: controller.signal }).say("aborted");
    controller.abort();
    await assert.rejects(aborted, { name: "AbortError" });
  });
  assert.deepEqual(world.asked().map(({ text }) => JSON.parse(text)[0]), numbers);
});

test("listKeys pages through the keys of a granted class", async () => {
  world.grants = ["invoke:rooms", "invoke:users"];
  world.keysOf("rooms", ["b", "a/😀", "a/\uffff", "", "a/1 +&", "c"]);
  const listAll = async (options) => {
    const keys = [];
    let cursor;
    do {
      const page = await listKeys("rooms", { ...options, cursor });
      keys.push(...page.keys);
      cursor = page.cursor;
    } while (cursor);
    return keys;
  };
  await respond(async () => {
    assert.deepEqual(await listAll({ limit: 1 }), ["", "a/1 +&", "a/\uffff", "a/😀", "b", "c"]);
    assert.deepEqual(await listAll({ prefix: "a/", limit: 2 }), ["a/1 +&", "a/\uffff", "a/😀"]);
    await assert.rejects(listKeys("other"), { code: "forbidden", executed: "no" });
    await assert.rejects(listKeys("rooms", { after: "a" }), /unknown option "after"/);
    await assert.rejects(listKeys("rooms", { cursor: "a" }), /the cursor must be/);
  });
  await assert.rejects(respond(() => listKeys("users").catch(() => {})), /add world\.keysOf\("users"/);
});

test("a gateway that only calls objects imports no HTTP client", async (t) => {
  const project = realpathSync(mkdtempSync(join(tmpdir(), "shardloom-")));
  t.after(() => rmSync(project, { recursive: true }));
  const [handler, client] = [join(project, "handler.js"), join(SDK, "../client-javascript/gateway.js")];
  writeFileSync(handler, `import { object } from ${JSON.stringify(client)}; export default { fetch: async () => Response.json(await object("a", "b").add(1)) };`);
  const { imports } = await (await survey(handler, false)).bundle("built");
  assert.deepEqual(imports.filter((name) => /objects|client/.test(name)), ["shardloom:shard/objects@0.1.0"]);
});

test("forward sends only the gateway's parameters", async () => {
  const socket = (request) => forward(request, "rooms", "..", { subject: "Zoë", params: { a: "b&c" } });
  assert.deepEqual((await respond(socket, { upgrade: "websocket" })).headers, [
    ["shardloom-forward", "/v1/call/rooms/?a=b%26c&key=.."],
    ["shardloom-subject", "Zo%C3%AB"],
  ]);
  const feed = (request) => forward(request, "rooms", "a?b", { method: "since", args: [1] });
  assert.deepEqual((await respond(feed, { accept: "text/event-stream" })).headers, [
    ["shardloom-forward", "/v1/call/rooms/a%3Fb?method=since&args=%5B1%5D"],
    ["shardloom-subject", ""],
  ]);
  assert.equal((await respond(socket)).status, 400);
});

test("a default export with fetch builds an HTTP component, and its sources are listed", async (t) => {
  const project = realpathSync(mkdtempSync(join(tmpdir(), "shardloom-")));
  t.after(() => rmSync(project, { recursive: true }));
  const [handler, room, inputs, out] = ["handler.js", "room.js", "inputs.json", "out.wasm"].map((name) => join(project, name));
  writeFileSync(handler, 'import { config } from "@shardloom/guest"; export default { fetch: () => new Response(config("a")) };');
  assert.equal((await survey(handler, false)).isFetch, true);

  // With a class in the bundle, only evaluating the module shows what it exports.
  writeFileSync(room, 'import { Durable } from "@shardloom/guest"; export class Room extends Durable {}');
  writeFileSync(handler, 'import { Room } from "./room.js"; export default { fetch: () => new Response(Room.name) };');
  execFileSync(process.execPath, [join(SDK, "bin/componentize.js"), handler, "--out", out], { env: { ...process.env, SHARDLOOM_INPUTS_FILE: inputs } });
  assert.ok(readFileSync(out).includes("wasi:http/handler@0.3.0"));
  assert.deepEqual(JSON.parse(readFileSync(inputs, "utf8")).filter((path) => !path.startsWith(SDK)), [handler, room]);
});
