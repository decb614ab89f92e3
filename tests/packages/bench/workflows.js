// Measures the cost of steps that wait for a response.

import { readFileSync } from "node:fs";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const WAITING_STEPS = 2000;
const ROUNDS = 3;
/** Waiting steps may use half of the budget, which counts their whole linear memory, touched or not. */
const GUEST_MEMORY_BYTES = 24 * 2 ** 30;

const [node, mock] = [await TestNode.start(1, ["--set", `limits.guests_memory_bytes_max=${GUEST_MEMORY_BYTES}`]), await startMock(() => {})];
const [client, proc] = [new Client([node.url("")]), `/proc/${node.cluster.pid(0)}`];
const pssKiB = () => Number(/^Pss: +(\d+)/m.exec(readFileSync(`${proc}/smaps_rollup`, "utf8"))?.[1]);

/** Returns the milliseconds that a run of one step takes. */
async function measure() {
  const run = client.object("cases", crypto.randomUUID());
  const updates = run.status.subscribe();
  await updates.next();
  const startedAt = performance.now();
  await run.start("steps", "1");
  for await (const { data } of updates) if (data?.status === "completed") break;
  return Math.round(performance.now() - startedAt);
}

try {
  await node.deploy("cases", "handlers/workflow-cases.ts", ...mock.grant);
  await measure();
  const before = pssKiB();
  for (let index = 0; index < WAITING_STEPS; index++) await client.object("cases", `waiting-${index}`).start("count", mock.url);
  await until("all requests", () => mock.requests.length === WAITING_STEPS);
  console.log(`${WAITING_STEPS} waiting steps: ${Math.round((pssKiB() - before) / WAITING_STEPS)} KiB of PSS each`);
  for (let round = 0; round < ROUNDS; round++) console.log(`a run of one step beside them: ${await measure()} ms`);
} finally {
  mock.stop();
  await node.stop();
}
