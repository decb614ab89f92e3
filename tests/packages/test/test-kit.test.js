// Packages in handler tests.

import assert from "node:assert/strict";
import { test } from "node:test";

import { BINARY } from "../../page/nodes.js";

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
  assert.deepEqual(JSON.parse((await world.call(handler, "key", "prices")).text), { tea: 3 });
});

test("a test shares a package with the handler", async () => {
  const { ZodObject } = await import("zod");
  assert.equal(schema.constructor, ZodObject);
});
