// Node.js's modules and globals on a node, compared with Node.js itself.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { differences, inNode } from "../../../sdk/javascript/test/node-modules/expected.js";
import { SDK, TestNode } from "../node.js";

describe("a shard handler", { timeout: 600_000 }, () => {
  let node;

  before(async () => {
    node = await TestNode.start();
    await node.deploy("modules", `${SDK}/test/node-modules/handler.js`);
  });
  after(() => node?.stop());

  for (const [name, expected] of Object.entries(inNode)) {
    it(`agrees with Node.js on ${name}`, async () => assert.deepEqual(await node.call("modules", "key", "run", name), expected));
  }

  it("names an unsupported function when it is called", async () => {
    assert.deepEqual(await node.call("modules", "key", "differences"), differences);
  });
});
