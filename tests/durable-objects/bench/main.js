// Measures the server's CPU time per request, and its memory per object, for one Worker on a node and on workerd.
// Needs Linux and wrk. Both servers sync each write to disk, and take short loads in turn.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { Nodes } from "../../page/nodes.js";
import { Deployment } from "../deployment.js";
import { startWorkerd } from "../workerd.js";

const PROJECT = join(import.meta.dirname, "worker");
const CLIENTS = 16;
const ROUNDS = 5;
const ROUND_SECONDS = 2;
const NEW_OBJECTS = 200;
/** The unit of the times in `/proc`. */
const TICKS_PER_SECOND = 100;

const items = (length) => Array.from({ length }, (_, index) => ({ sku: `sku-${index}`, count: 1 + (index % 3) }));
const json = (value) => ({ type: "application/json", body: JSON.stringify(value) });
const form = new URLSearchParams(items(20).map(({ sku }) => [sku, `the text of ${sku}, with an é`]));

const CASES = [
  { title: "Text", program: "text" },
  { title: "itty-router", program: "itty" },
  { title: "Hono, two middlewares and zod", program: "hono", ...json({ customer: "ada", items: items(3) }) },
  { title: "10 KB of JSON", program: "json", ...json(items(360)) },
  { title: "A form of 20 fields", program: "form", type: "application/x-www-form-urlencoded", body: `${form}` },
  { title: "RPC write", program: "write" },
  { title: "RPC read", program: "read" },
  { title: "RPC write through another object", program: "relay" },
  { title: "50 SQL rows", program: "rows" },
  { title: "WebSocket echo", program: "socket" },
];

const directory = mkdtempSync(join(tmpdir(), "shardloom-bench-"));
const median = (values) => values.toSorted((one, other) => one - other)[values.length >> 1];
const headersOf = ({ type }) => ({ accept: "application/json", cookie: "visitor=0123456789abcdef", ...(type && { "content-type": type }) });
const pathOf = ({ program }, name) => `/${program}/${name}?page=2`;
/** The proportional set size counts a page once, even if many instances map it. */
const memoryKib = (pid) => Number(/^Pss:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, "utf8"))[1]);

function cpuSeconds(pid) {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11, 13);
  return (Number(user) + Number(system)) / TICKS_PER_SECOND;
}

/** Returns the number of requests. */
async function sendRequests(endpoint, one) {
  const headers = Object.entries({ ...headersOf(one), Host: endpoint.host }).map(([name, value]) => `["${name}"] = "${value}"`);
  const [method, body] = one.body === undefined ? ["GET", "nil"] : ["POST", `[==[${one.body}]==]`];
  const requests = Array.from({ length: CLIENTS }, (_, name) => `wrk.format("${method}", "${pathOf(one, name)}", {${headers}}, ${body})`);
  const script = join(directory, "requests.lua");
  writeFileSync(script, `init = function() all, at = {${requests}}, 0 end\nrequest = function() at = at % #all + 1; return all[at] end\n`);
  const options = ["--threads=1", `--connections=${CLIENTS}`, `--duration=${ROUND_SECONDS}s`, "--timeout=30s", `--script=${script}`];
  const { stdout } = await promisify(execFile)("wrk", [...options, `http://${endpoint.address}/`]);
  assert.doesNotMatch(stdout, /Non-2xx|Socket errors/);
  return Number(/(\d+) requests in/.exec(stdout)[1]);
}

/** Returns the number of messages. */
async function sendMessages(endpoint, one) {
  const end = performance.now() + ROUND_SECONDS * 1000;
  let count = 0;
  async function client(_, name) {
    const socket = new endpoint.WebSocket(`ws://${endpoint.address}${pathOf(one, name)}`);
    await once(socket, "open");
    while (performance.now() < end) {
      const id = count++;
      socket.send(JSON.stringify({ id }));
      assert.deepEqual(JSON.parse((await once(socket, "message"))[0]), { id, user: "ada" });
    }
    socket.terminate();
  }
  await Promise.all(Array.from({ length: CLIENTS }, client));
  return count;
}

async function microsecondsPerRequest({ endpoint, pid }, one) {
  const before = cpuSeconds(pid);
  const count = await (one.program === "socket" ? sendMessages : sendRequests)(endpoint, one);
  return ((cpuSeconds(pid) - before) * 1e6) / count;
}

async function kibPerObject({ endpoint, pid }) {
  await endpoint.json("/write/first");
  const before = memoryKib(pid);
  for (let index = 0; index < NEW_OBJECTS; index++) await endpoint.json(`/write/new-${index}`);
  return (memoryKib(pid) - before) / NEW_OBJECTS;
}

async function expectSameAnswers(servers, one) {
  const ask = ({ endpoint }) => endpoint.request(pathOf(one, "check"), { body: one.body, headers: headersOf(one) });
  const [own, peer] = await Promise.all(servers.map(ask));
  assert.deepEqual([own.status, own.text], [200, peer.text], one.title);
}

const printRow = (title, unit, own, peer, ratio) => console.log(`| ${title} | ${Math.round(own)} ${unit} | ${Math.round(peer)} ${unit} | ${ratio.toFixed(1)} |`);

const cluster = await Nodes.start(1);
let workerd;
try {
  workerd = await startWorkerd(PROJECT);
  const deployment = new Deployment(cluster, PROJECT);
  await deployment.deploy();
  const servers = [{ endpoint: deployment.endpoint, pid: cluster.pid(0) }, workerd];
  console.log("| | Shardloom | workerd | Ratio |\n|---|---:|---:|---:|");
  // Memory comes first, because a load leaves free memory that new objects would reuse.
  const [own, peer] = [await kibPerObject(servers[0]), await kibPerObject(servers[1])];
  printRow("Memory per object", "KiB", own, peer, own / peer);
  for (const one of CASES) {
    if (one.program !== "socket") await expectSameAnswers(servers, one);
    const rounds = [];
    for (let round = 0; round <= ROUNDS; round++) rounds.push([await microsecondsPerRequest(servers[0], one), await microsecondsPerRequest(servers[1], one)]);
    // The first round creates the instances, and lets V8 compile.
    const medianOf = (select) => median(rounds.slice(1).map(select));
    printRow(one.title, "µs", medianOf(([own]) => own), medianOf(([, peer]) => peer), medianOf(([own, peer]) => own / peer));
  }
} finally {
  await Promise.all([workerd?.stop(), cluster.end()]);
  rmSync(directory, { recursive: true });
}
