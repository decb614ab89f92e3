// Rewinds a workflow run while a client subscribes to it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

test("a rewind repeats only the later steps, and resets feeds", { timeout: 300_000 }, async (context) => {
  const node = await TestNode.start();
  context.after(() => node.stop());
  const component = await node.deploy("draws", "handlers/rewind.ts", "--history", "1h");
  const run = new Client(node.url("")).object("draws", "ada");
  const finish = async () => {
    await run.signal("next", true);
    return until("the result", async () => (await run.status()).result);
  };
  await run.start();
  await until("the wait", async () => (await run.status()).steps.length === 2);
  await node.cluster.command("deploy", component.path, "--config", "second=version");
  const before = await finish();

  for await (const update of run.status.subscribe()) {
    if (update.data.status !== "completed") break;
    await node.cluster.command("restore", "--workload", "draws", "--key", "ada", "--before-version", "2");
  }
  const after = await finish();
  assert.equal(after[0], before[0]);
  assert.notEqual(after[1], before[1]);
});
