// The classes of the guide, the README and the templates: their types check, and they behave as described.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, beforeEach, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";

import { world } from "../testing/world.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));
const TEMPLATES = join(SDK, "../templates");
const project = mkdtempSync(join(tmpdir(), "shardloom-"));

for (const page of ["README.md", "../../docs/guides/classes.md"]) {
  for (const [, source] of readFileSync(join(SDK, page), "utf8").matchAll(/```ts\n([^]*?)```/g)) {
    const name = /export default class (\w+)/.exec(source)?.[1];
    if (name) writeFileSync(join(project, `${name}.ts`), source);
  }
}
const sample = async (name) => (await import(pathToFileURL(join(project, `${name}.ts`)))).default;

beforeEach(() => world.reset());
after(() => rmSync(project, { recursive: true, force: true }));

test("the types of the samples and the chat template check", () => {
  cpSync(join(TEMPLATES, "typescript-chat"), join(project, "chat"), { recursive: true });
  cpSync(join(TEMPLATES, "typescript/tsconfig.json"), join(project, "tsconfig.json"));
  mkdirSync(join(project, "node_modules/@shardloom"), { recursive: true });
  symlinkSync(SDK, join(project, "node_modules/@shardloom/guest"));
  symlinkSync(join(SDK, "node_modules/@types"), join(project, "node_modules/@types"));
  const { status, stdout } = spawnSync(join(SDK, "node_modules/.bin/tsc"), ["--project", project], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});

test("the tests of the JavaScript and chat templates pass", () => {
  for (const path of ["javascript/handler.test.js", "javascript-chat/handler.test.js", "typescript-chat/handler.test.ts"]) {
    const [template, file] = path.split("/");
    const { status, stdout, stderr } = spawnSync(process.execPath, ["--import", join(SDK, "testing/register.js"), file], { cwd: join(TEMPLATES, template), encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
  }
});

test("the guide shows the counter of a new project", () => {
  assert.ok(readFileSync(join(TEMPLATES, "typescript/handler.ts"), "utf8").endsWith(readFileSync(join(project, "Counter.ts"), "utf8")));
});

test("a seat is held for ten minutes", async () => {
  const seat = world.object(await sample("Seat"), "12A");
  await seat.hold("Ada");
  await assert.rejects(seat.hold("Bob"), /taken/);
  await world.advance("10m");
  assert.deepEqual(seat.$events().map(({ data }) => data), ["Ada", null]);
});

test("a room admits only authenticated callers", async () => {
  const room = world.object(await sample("Room"), "lobby");
  await assert.rejects(room.$connect(), /not authorized/);
  const socket = await room.$connect({ caller: "jwt:ada" });
  await socket.send("hi");
  assert.deepEqual(socket.receivedJson(), [[], ["hi"]]);
});

test("a dictionary reloads its words", async () => {
  const dictionary = world.object(await sample("Dictionary"), "en");
  for (const word of ["tea", "cup"]) await dictionary.add(word);
  dictionary.$evict();
  assert.deepEqual(await dictionary.search("ea"), ["tea"]);
});

test("a cancelled report is not generated", async () => {
  const report = world.object(await sample("Report"), "a");
  await report.cancel();
  await assert.rejects(report.generate(), /cancelled/);
});

test("an abandoned cart is erased", async () => {
  const cart = world.object(await sample("Cart"), "ada");
  await cart.add("tea");
  assert.deepEqual(await cart.items(), [["item/tea", 1]]);
  await world.advance("7d");
  assert.deepEqual(await cart.items(), []);
});
