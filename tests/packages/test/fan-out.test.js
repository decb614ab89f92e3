// Concurrent requests on a node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { sendJson, startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

test("2,000 concurrent requests fit in the default memory limit", { timeout: 600_000 }, async (t) => {
  const [node, mock] = [await TestNode.start(), await startMock((_, response) => sendJson(response, 200, {}))];
  t.after(() => (mock.stop(), node.stop()));
  await node.deploy("fan-out", "handlers/fan-out.ts", ...mock.grant, "--limit", "deadline_ms=60000", "--timeout", "5m");
  assert.equal(await node.call("fan-out", "key", "run", { url: mock.url, count: 2_000 }), 2_000);
});
