// Measures the CPU time of long runs, and the cost of steps that wait for a response.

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
const cpuMs = () => node.cpuSeconds() * 1000;
const pssKiB = () => Number(/^Pss: +(\d+)/m.exec(readFileSync(`${proc}/smaps_rollup`, "utf8"))?.[1]);

/** @type {(workload: string, steps: number) => Promise<{ cpu: number, elapsed: number }>} In milliseconds. */
async function measure(workload, steps) {
  const run = client.object(workload, crypto.randomUUID());
  const updates = run.status.subscribe();
  await updates.next();
  const [cpu, startedAt] = [cpuMs(), performance.now()];
  await run.start("steps", String(steps));
  for await (const { data } of updates) if (data?.status === "completed") break;
  return { cpu: Math.round(cpuMs() - cpu), elapsed: Math.round(performance.now() - startedAt) };
}

try {
  await node.deploy("resident", "handlers/workflow-resident.ts");
  await node.deploy("cases", "handlers/workflow-cases.ts", ...mock.grant);
  await measure("resident", 100);
  for (let round = 0; round < ROUNDS; round++) {
    const [short, long] = [await measure("resident", 100), await measure("resident", 1000)];
    console.log(`resident run: ${short.cpu} ms of CPU for 100 steps, ${long.cpu} ms for 1,000, ratio ${(long.cpu / short.cpu).toFixed(1)}`);
  }

  await measure("cases", 1);
  const before = pssKiB();
  for (let index = 0; index < WAITING_STEPS; index++) await client.object("cases", `waiting-${index}`).start("count", mock.url);
  await until("all requests", () => mock.requests.length === WAITING_STEPS);
  console.log(`${WAITING_STEPS} waiting steps: ${Math.round((pssKiB() - before) / WAITING_STEPS)} KiB of PSS each`);
  for (let round = 0; round < ROUNDS; round++) console.log(`a run of one step beside them: ${(await measure("cases", 1)).elapsed} ms`);
} finally {
  mock.stop();
  await node.stop();
}
