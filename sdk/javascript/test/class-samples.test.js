// The classes of the guide and the README behave as described. `pages.test.js` checks their types.

import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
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
