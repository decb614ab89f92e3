// Measures a counter as a Durable Object on workerd and on one node, and as a class behind a gateway.

import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

import { Nodes } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";
import { Endpoint } from "../endpoint.js";
import { startWorkerd } from "../workerd.js";

const PROJECT = resolve(import.meta.dirname, "../programs/counter");
const COMPONENTIZE = resolve(import.meta.dirname, "../../../sdk/javascript/bin/componentize.js");
const CLIENTS = 16;
const ROUNDS = 5;
const ROUND_MS = 4000;
const OBJECTS_PER_CLIENT = 25;

const inParallel = (client) => Promise.all(Array.from({ length: CLIENTS }, (_, index) => client(index)));
/** The proportional set size counts a page once, even if many instances map it. */
const memoryKib = (pid) => Number(/^Pss:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, "utf8"))[1]);

async function deployClass(cluster) {
  const directory = mkdtempSync(join(tmpdir(), "shardloom-bench-"));
  async function deploy(source, ...flags) {
    const component = join(directory, source.replace(/\.\w+$/, ".wasm"));
    execFileSync(process.execPath, [COMPONENTIZE, source, "--out", component], { cwd: import.meta.dirname });
    await cluster.command("deploy", component, ...flags);
  }
  try {
    await deploy("class.ts", "--callers", "token");
    await deploy("gateway.js", "--key-from", "none", "--reuse", "--host", "gateway.localhost", "--grant", "invoke:class");
  } finally {
    rmSync(directory, { recursive: true });
  }
  return new Endpoint(new URL(cluster.url(0)).host, "gateway.localhost");
}

async function callsPerSecond({ endpoint }) {
  const start = performance.now();
  let calls = 0;
  await inParallel(async (client) => {
    for (; performance.now() < start + ROUND_MS; calls++) await endpoint.json(`/busy-${client}`);
  });
  return Math.round((calls * 1000) / (performance.now() - start));
}

async function kibPerObject({ endpoint, pid }) {
  const before = memoryKib(pid);
  await inParallel(async (client) => {
    for (let index = 0; index < OBJECTS_PER_CLIENT; index++) await endpoint.json(`/idle-${client}-${index}`);
  });
  return Math.round((memoryKib(pid) - before) / (CLIENTS * OBJECTS_PER_CLIENT));
}

const cluster = await Nodes.start(1);
let workerd;
try {
  workerd = await startWorkerd(PROJECT);
  const deployment = new Deployment(cluster, PROJECT);
  await deployment.deploy();
  const targets = [
    { name: "workerd", ...workerd, rates: [] },
    { name: "class behind a gateway", endpoint: await deployClass(cluster), pid: cluster.pid(0), rates: [] },
    { name: "Durable Object", endpoint: deployment.endpoint, pid: cluster.pid(0), rates: [] },
  ];
  for (let round = 0; round < ROUNDS; round++) {
    for (const target of targets) target.rates.push(await callsPerSecond(target));
  }
  for (const target of targets) {
    const rates = target.rates.toSorted((one, other) => one - other);
    console.log(`${target.name}: ${rates[ROUNDS >> 1]} calls/s (${rates[0]} to ${rates.at(-1)}), ${await kibPerObject(target)} KiB per active object`);
  }
} finally {
  await Promise.all([workerd?.stop(), cluster.end()]);
}
