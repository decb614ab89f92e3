// Node.js's modules and globals in handler tests, compared with Node.js itself. `tests/packages` runs the same cases on a node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { world } from "../testing/world.js";
import { differences, inNode } from "./node-modules/expected.js";
import { handler } from "./node-modules/handler.js";

const call = async (method, body = null) => JSON.parse((await world.call(handler, "key", method, JSON.stringify(body))).text);

for (const [name, expected] of Object.entries(inNode)) {
  test(`a handler agrees with Node.js on ${name}`, async () => assert.deepEqual(await call("run", name), expected));
}

test("a handler gets the polyfills, not Node.js's own modules", async () => assert.deepEqual(await call("differences"), differences));
