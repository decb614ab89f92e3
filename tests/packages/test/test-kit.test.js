// Packages in handler tests.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";

import { BINARY } from "../../page/nodes.js";
import { SDK } from "../node.js";

process.env.SHARDLOOM_BIN = BINARY;
await import("../../../sdk/javascript/testing/register.js");
const { world } = await import("../../../sdk/javascript/testing/world.js");
const { handler, schema } = await import("../handlers/builds.ts");

test("a handler gets the same builds of packages as on a node", () => {
  assert.deepEqual(JSON.parse(world.call(handler, "key", "builds").text), { isBrowserBuild: true, chunks: [[1, 2], [3]] });
});

test("a package's requests reach the test's stubs", async () => {
  world.grants = ["http:127.0.0.1:9"];
  world.answers("http://127.0.0.1:9/prices", { json: { tea: 3 } });
  for (const method of ["prices", "nodeFetch"]) assert.deepEqual(JSON.parse((await world.call(handler, "key", method)).text), { tea: 3 });
});

test("top-level caches expire when the test advances the clock", async () => {
  const caches = world.object((await import("../handlers/caches.ts")).default, "ada");
  assert.deepEqual(await caches.fill("key"), [true, true]);
  await world.advance(250);
  assert.deepEqual(await caches.has("key"), [false, false]);
});

test("a test shares a package with the handler", async () => {
  const { ZodObject } = await import("zod");
  assert.equal(schema.constructor, ZodObject);
});

test("Zod and Valibot validate the arguments of a class, and their types are checked", async () => {
  const orders = world.object((await import("../handlers/validated.ts")).default, "ada");
  assert.deepEqual(await orders.place({ item: " tea " }), { item: "tea", count: 1 });
  assert.equal(await orders.double("21"), 42);
  await assert.rejects(orders.place({ item: "tea", count: 1.5 }), { tag: "invalid", message: /^argument 1 of place is not valid: count: / });
  await assert.rejects(orders.place({ item: "tea" }, 1), { tag: "invalid", message: /^argument 2 of place/ });
  const { status, stdout } = spawnSync(join(SDK, "node_modules/.bin/tsc"), ["--project", join(import.meta.dirname, "../tsconfig.validated.json")], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});
