// The TypeScript of the manual and of new projects: its types check as those of a new project do, and the manual's handlers run.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, beforeEach, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";

import { world } from "../testing/world.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));
const DOCS = ["feeds", "handlers", "http", "messages", "queries", "requests", "websockets", "state", "timers"].map((name) => [name, `../../docs/guides/${name}.md`]);
const project = mkdtempSync(join(tmpdir(), "shardloom-"));

for (const [name, page] of [["front", "../../README.md"], ["sdk", "README.md"], ...DOCS]) {
  const samples = [...readFileSync(join(SDK, page), "utf8").matchAll(/```ts\n([^]*?)```/g)];
  assert.ok(samples.length > 0, `${page} shows no TypeScript`);
  samples.forEach(([, source], at) => writeFileSync(join(project, `${name}-${at}.ts`), source));
}
const sample = async (name) => (await import(pathToFileURL(join(project, `${name}.ts`)))).handler;

beforeEach(() => world.reset());
after(() => rmSync(project, { recursive: true, force: true }));

test("the types of all samples and of new projects check", () => {
  for (const name of ["typescript", "typescript-http"]) cpSync(join(SDK, "../templates", name), join(project, name), { recursive: true });
  cpSync(join(SDK, "../templates/typescript/tsconfig.json"), join(project, "tsconfig.json"));
  mkdirSync(join(project, "node_modules/@shardloom"), { recursive: true });
  symlinkSync(SDK, join(project, "node_modules/@shardloom/guest"));
  symlinkSync(join(SDK, "node_modules/@types"), join(project, "node_modules/@types"));
  for (const directory of [project, SDK]) {
    const { status, stdout } = spawnSync(join(SDK, "node_modules/.bin/tsc"), ["--project", directory], { encoding: "utf8" });
    assert.equal(status, 0, stdout);
  }
});

test("the tests of new projects pass", () => {
  for (const name of ["typescript", "typescript-http"]) {
    const words = ["--import", join(SDK, "testing/register.js"), "handler.test.ts"];
    const { status, stdout, stderr } = spawnSync(process.execPath, words, { cwd: join(SDK, "../templates", name), encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
  }
});

test("the manual's counters count, and its cart lists what was added", async () => {
  const handlers = await Promise.all(["front-0", "handlers-0"].map(sample));
  assert.deepEqual(handlers.map((handler) => world.call(handler, "ada").text), ["1", "2"]);
  const cart = await sample("state-0");
  for (const item of ["tea", "cup", "tea"]) world.call(cart, "bob", "add", item);
  assert.deepEqual(JSON.parse(world.call(cart, "bob", "list").text), [{ name: "cup", count: 1 }, { name: "tea", count: 2 }]);
});

test("the manual's payment arrives, and its nightly timer is set", async () => {
  world.call(await sample("messages-0"), "ada", "pay", '{"to": "bob", "amount": 5}');
  await world.deliver();
  assert.deepEqual(world.values().map(({ key, value }) => `${key} ${Buffer.from(value)}`), ["ada -5", "bob 5"]);
  world.call(await sample("timers-1"), "ada", "open");
  assert.equal(new Date(world.timers("ada")[0].dueAt).toISOString(), "2030-01-01T02:00:00.000Z");
});

test("the manual's HTTP component keeps a value", async () => {
  const values = await sample("http-0");
  await world.request(values, "PUT", "/tea", { body: "two cups" });
  assert.equal((await world.request(values, "GET", "/tea")).text, "two cups");
});

test("the manual's assistant forwards each token, and stores the answer", async () => {
  world.answers("https://model.example.com/complete", { body: ["Good ", "morning"], delay: 100 });
  assert.equal((await world.call(await sample("requests-0"), "ada", "", "Hello")).text, "Good morning");
  assert.deepEqual(world.told().map(({ data }) => data), ["Good ", "morning"]);
});

test("the manual's quote is asked of the catalog, and its board tells each move", async () => {
  world.answersOf("catalog", "tea", "price", "3");
  assert.equal(world.call(await sample("queries-0"), "ada", "quote", "tea").text, "3");
  const board = await sample("feeds-0");
  world.call(board, "b7", "move", "e4");
  assert.deepEqual(world.told(), [{ key: "b7", kind: "event", topic: "moved", data: "e4" }]);
  const { text, headers } = world.ask(board, "b7", "view");
  assert.deepEqual([text, headers], ["e4\n", [["shardloom-feed", "*"]]]);
});

test("the manual's room tells what is said, and who has left", async () => {
  const [chat, from] = [await sample("websockets-0"), [["shardloom-from", "socket 1f"]]];
  assert.deepEqual(world.call(chat, "lobby", "room", "hello", from).headers, [["shardloom-when-closed", "left"]]);
  world.call(chat, "lobby", "left", "", from);
  assert.deepEqual(world.told().map(({ topic, data }) => `${topic} ${data}`), ["said hello", "left socket 1f"]);
  assert.equal(world.ask(chat, "lobby", "room").text, "hello");
});
