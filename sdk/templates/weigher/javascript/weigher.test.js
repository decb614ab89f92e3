import assert from "node:assert/strict";
import { test } from "node:test";

import { weigh } from "./weigher.js";

const noLoad = { readsPerSecond: 0, writesPerSecond: 0, cpuMsPerSecond: 0, stateBytes: 0 };
const idle = { ...noLoad, shard: 0, pool: "default", queueDepth: 0, weight: 1, workloads: [] };
const backfill = { ...noLoad, name: "backfill", writesPerSecond: 8 };
const busy = { ...idle, shard: 1, readsPerSecond: 100, writesPerSecond: 10, cpuMsPerSecond: 20, workloads: [backfill] };

test("weighs reads, writes and CPU time", () => {
  assert.deepEqual(weigh([idle, busy], {}), [1, 17001]);
  assert.deepEqual(weigh([idle, busy], { "write-cost": "1" }), [1, 13001]);
});

test("leaves out the ignored workload", () => {
  assert.deepEqual(weigh([idle, busy], { ignore: "backfill" }), [1, 13001]);
});

test("rejects an invalid write cost", () => {
  assert.throws(() => weigh([idle], { "write-cost": "high" }), /write-cost/);
});
