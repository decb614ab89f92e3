// Unlike on Cloudflare, an alarm that has used up its retries is kept.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { test } from "node:test";

import { Nodes, until } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";

/** The first attempt and six retries. */
const ATTEMPTS = 7;

test("a failing alarm counts as errors, and becomes a dead letter that can be retried", async (t) => {
  const cluster = await Nodes.start(1);
  t.after(() => cluster.end());
  const deployment = new Deployment(cluster, resolve(import.meta.dirname, "../programs/failing-alarm"));
  await deployment.deploy();
  const { endpoint, workload } = deployment;
  const key = await deployment.keyOf("Job/a");
  const attempts = async () => (await endpoint.json("/", null)).attempts;

  await endpoint.json("/start", null);
  await until("the first attempt", attempts);
  // Skips the delays between the retries. The last ones are too long to pass by themselves.
  for (let count; (count = await attempts()) < ATTEMPTS; ) {
    await cluster.command("timers", workload, key, "--run", "alarm");
    await until("the next attempt", async () => (await attempts()) > count);
  }
  assert.match(await cluster.command("timers", workload, "--dead-letters"), /alarm\(\) threw Error: a bug/);
  const { versions } = await cluster.ask("GET", `/v1/workloads/${workload}`);
  assert.equal(versions[0].errors, ATTEMPTS);

  await endpoint.json("/fix", null);
  await cluster.command("timers", workload, "--retry-all");
  await until("the retry", async () => (await endpoint.json("/", null)).isDone);
  assert.match(await cluster.command("timers", workload), /no timers/);
});
