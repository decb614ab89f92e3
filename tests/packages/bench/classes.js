// Compares a warm call of a class with one of `methods()`, and measures the memory of resident objects. Linux only.
//
//     node bench/classes.js [RESIDENT_OBJECTS]

import { readFileSync } from "node:fs";
import { Agent, request } from "node:http";

import { SDK, TestNode } from "../node.js";

const BATCHES = 20;
const BATCH_CALLS = 100;
const OBJECTS = Number(process.argv[2] ?? 500);
if (!Number.isInteger(OBJECTS) || OBJECTS < 1) throw new Error("usage: node bench/classes.js [RESIDENT_OBJECTS]");

const SUBJECTS = [
  ["methods", "handlers/counter-methods.ts", "--state-scope", "object", "--read-only", "count"],
  ["class", `${SDK}/../templates/typescript/handler.ts`],
  ["resident", "handlers/counter-resident.ts"],
];
const CALLS = [["add", "[1]"], ["count", ""]];

const agent = new Agent({ keepAlive: true, maxSockets: 1 });
const median = (values) => values.toSorted((one, other) => one - other)[values.length >> 1];
const node = await TestNode.start();

/** Returns the milliseconds that a call takes. */
function timeCall(workload, key, method, body) {
  const start = performance.now();
  return new Promise((done, fail) => {
    const onResponse = (response) => (response.statusCode === 200 ? response.resume().on("end", () => done(performance.now() - start)) : fail(new Error(`status ${response.statusCode}`)));
    request(node.url(`/v1/call/${workload}/${key}?method=${method}`), { method: "POST", agent }, onResponse).on("error", fail).end(body);
  });
}

async function compareCalls(method, body) {
  const times = SUBJECTS.map(() => []);
  // The subjects take turns, so that they share any noise. The first batch is a warm-up.
  for (let batch = 0; batch <= BATCHES; batch++) {
    for (const [index, [name]] of SUBJECTS.entries()) {
      for (let call = 0; call < BATCH_CALLS; call++) {
        const time = await timeCall(name, "key", method, body);
        if (batch > 0) times[index].push(time);
      }
    }
  }
  console.log(`warm ${method}, median of ${BATCHES * BATCH_CALLS} calls`);
  const medians = times.map(median);
  for (const [index, time] of medians.entries()) console.log(`  ${SUBJECTS[index][0]}: ${time.toFixed(3)} ms (${((time / medians[0]) * 100).toFixed(1)}%)`);
}

/** Returns the node's proportional set size and page tables, in KiB. Instances share the pages of their snapshot. */
function memoryKib() {
  const field = (file, name) => Number(new RegExp(`^${name}:\\s*(\\d+)`, "m").exec(readFileSync(`/proc/${node.cluster.pid(0)}/${file}`, "utf8"))[1]);
  return field("smaps_rollup", "Pss") + field("status", "VmPTE");
}

async function instances() {
  const response = await fetch(node.url("/metrics"), { headers: { authorization: `Bearer ${node.cluster.token}` } });
  return Number(/^shardloom_instances(?:\{.*\})? (\d+)/m.exec(await response.text())[1]);
}

async function measureObjects(workload) {
  const [memoryBefore, instancesBefore, times] = [memoryKib(), await instances(), []];
  for (let key = 0; key < OBJECTS; key++) times.push(await timeCall(workload, key, "add", "[1]"));
  const perObject = (memoryKib() - memoryBefore) / OBJECTS;
  console.log(`  ${workload}: ${perObject.toFixed(0)} KiB each, first call ${median(times).toFixed(3)} ms, ${(await instances()) - instancesBefore} more instances`);
}

try {
  for (const subject of SUBJECTS) console.log(`${subject[0]}: ${(await node.deploy(...subject)).bytes} bytes`);
  for (const [method, body] of CALLS) await compareCalls(method, body);
  console.log(`${OBJECTS} new objects`);
  for (const workload of ["class", "resident"]) await measureObjects(workload);
} finally {
  agent.destroy();
  await node.stop();
}
