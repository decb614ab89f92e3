// Measures one node at and beyond its capacity. The arguments select parts: memory, overload, rooms. Needs Linux.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

import { LoadSite } from "../load-site.js";

const OBJECTS = 20_000;
const PENDING_SAVES = 100;
/** The iterations of a handler, which take 10 to 20 ms. */
const ROUNDS = 200_000;
const DEADLINE_MS = 3000;
const CAPACITY_MS = 3000;
const LOAD_MS = 10_000;
/** The time after the end of a load by which latency must be back to normal. */
const RECOVERY_MS = 5000;

const range = (length) => [...Array(length).keys()];
const percentile = (values, fraction) => values.toSorted((one, other) => one - other)[Math.floor((values.length - 1) * fraction)];
const printRow = (...cells) => console.log(`| ${cells.join(" | ")} |`);

/** @param {LoadSite} site */
async function memory(site) {
  for (const index of range(PENDING_SAVES)) await site.worker.json(`/type/note-${index}?with=edit`);
  const kinds = {
    "Durable Object": (key) => site.worker.request(`/add/${key}`),
    "Resident class": (key) => site.call("busy", key, "add"),
  };
  async function cpuPerCall(add, keys) {
    const before = site.cpuMs();
    for (const key of keys) assert.equal((await add(key)).status, 200);
    return `${((site.cpuMs() - before) / keys.length).toFixed(2)} ms`;
  }
  printRow("CPU time per call", "Warm", "New instance", "New instance, with eviction");
  const rows = [];
  for (const [title, add] of Object.entries(kinds)) rows.push([title, await cpuPerCall(add, range(1000).map(() => "warm")), await cpuPerCall(add, range(250))]);
  assert.equal(await site.metric("instances_evicted_total"), 0);
  for (const [index, add] of Object.values(kinds).entries()) printRow(...rows[index], await cpuPerCall(add, range(OBJECTS).map((key) => `object-${key}`)));
  for (const index of range(PENDING_SAVES)) assert.deepEqual(await site.worker.json(`/texts/note-${index}`), { inMemory: "edit", saved: "edit" });
  const [instances, peak, own] = [await site.metric("instances"), site.memoryMib("VmHWM"), site.memoryMib("RssAnon")];
  console.log(`${instances} instances, peak RSS ${peak.toFixed(0)} MiB, private ${own.toFixed(0)} MiB, ${PENDING_SAVES} saves kept`);
}

const agent = new Agent({ keepAlive: true, maxFreeSockets: 4096 });

/** Returns the latency of a successful request, or undefined. The client disconnects at its deadline. */
function timed({ address, host }, path, body) {
  const start = performance.now();
  return new Promise((resolve) => {
    const sent = request(`http://${address}${path}`, { agent, method: "POST", headers: { host } }, (response) => {
      response.resume().on("end", () => end(response.statusCode === 200 ? performance.now() - start : undefined));
    });
    const timeout = setTimeout(() => sent.destroy(), DEADLINE_MS);
    function end(latency) {
      clearTimeout(timeout);
      resolve(latency);
    }
    sent.on("close", () => end(undefined)).on("error", () => {}).end(body);
  });
}

/** Starts requests at a fixed rate, whatever happens to them. Returns the promises of their latencies. */
async function openLoop(send, rate, durationMs) {
  const [start, results] = [performance.now(), []];
  for (let elapsed = 0; elapsed < durationMs; elapsed = performance.now() - start) {
    while (results.length < (elapsed * rate) / 1000) results.push(send(results.length));
    await sleep(2);
  }
  return results;
}

async function capacityOf(send) {
  const end = performance.now() + CAPACITY_MS;
  let count = 0;
  await Promise.all(range(4).map(async (client) => {
    while (performance.now() < end) if (await send(count + 125 * client)) count++;
  }));
  return (count * 1000) / CAPACITY_MS;
}

/** @param {LoadSite} site */
async function overload(site) {
  const direct = (key) => timed(site.api, `/v1/call/busy/${key}?method=compute`, `[${ROUNDS}]`);
  const loads = {
    "One object": () => direct("hot"),
    "500 objects": (index) => direct(`many-${index % 500}`),
    "One object behind a gateway": () => timed(site.worker, `/compute/hot?with=${ROUNDS}`),
    "A gateway's own handler": () => timed(site.worker, `/render?with=${ROUNDS}`),
  };
  const quiet = () => timed(site.api, "/v1/call/quiet/a?method=add", "[]");
  const latencies = async (send, rate, durationMs) => Promise.all(await openLoop(send, rate, durationMs));
  const milliseconds = (values, fraction) => `${percentile(values.map((value) => value ?? Infinity), fraction).toFixed(0)} ms`;
  console.log(`The quiet workload alone has a p99 of ${milliseconds(await latencies(quiet, 50, 4000), 0.99)}.`);
  printRow("Load", "Capacity", "Offered", "Answered in time", "Quiet failures", "Quiet p99", "p50 5 s later");
  for (const [title, send] of Object.entries(loads)) {
    await capacityOf(send);
    let next = await capacityOf(send);
    for (const factor of [0.5, 1, 3, 10]) {
      const capacity = next;
      const [own, other] = await Promise.all([openLoop(send, factor * capacity, LOAD_MS), openLoop(quiet, 50, LOAD_MS)]);
      if (factor > 0.5) await openLoop(send, capacity / 2, RECOVERY_MS);
      const later = await latencies(send, capacity / 2, 1000);
      const [answers, quietAnswers] = [(await Promise.all(own)).filter(Boolean), await Promise.all(other)];
      // A shared machine changes its speed, and the last answers arrive after the end of the load.
      next = await capacityOf(send);
      const seconds = (LOAD_MS + percentile([0, ...answers.slice(-10)], 0.5)) / 1000;
      const share = answers.length / seconds / ((capacity + next) / 2);
      const failures = quietAnswers.filter((latency) => latency === undefined).length;
      printRow(title, `${capacity.toFixed(0)}/s`, `${factor}×`, `${(100 * share).toFixed(0)}%`, failures, milliseconds(quietAnswers, 0.99), milliseconds(later, 0.5));
    }
  }
}

/** @param {LoadSite} site */
async function rooms(site) {
  async function cpuPerRound(count, round) {
    const before = site.cpuMs();
    for (const index of range(count)) await round(index);
    return (site.cpuMs() - before) / count;
  }
  async function fill(size) {
    const sockets = [];
    while (sockets.length < size) sockets.push(...(await Promise.all(range(20).map(async () => (await site.join(`of-${size}`)).socket))));
    return sockets.map((socket) => socket.removeAllListeners("message"));
  }
  function exchange(sender, text, recipients) {
    sender.send(text);
    return Promise.all(recipients.map((socket) => once(socket, "message")));
  }
  printRow("Sockets", "Private message", "Broadcast", "Per recipient");
  for (const size of [20, 200, 2000]) {
    const sockets = await fill(size);
    const one = await cpuPerRound(2000, (index) => exchange(sockets[index % size], "ping", [sockets[index % size]]));
    const all = await cpuPerRound(40_000 / size, () => exchange(sockets[0], "hello", sockets));
    printRow(size, `${one.toFixed(2)} ms`, `${all.toFixed(1)} ms`, `${((1000 * all) / size).toFixed(0)} µs`);
    for (const socket of sockets) socket.terminate();
    await sleep(3000);
  }
  const sockets = await fill(5000);
  const before = site.cpuMs();
  await Promise.all(await openLoop((index) => exchange(sockets[index], "ping", [sockets[index]]), 500, 10_000));
  console.log(`5,000 sockets that ping every ten seconds use ${((site.cpuMs() - before) / 100).toFixed(0)}% of a core.`);
  for (const socket of sockets) socket.terminate();
}

const PARTS = { memory, overload, rooms };
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(PARTS)) {
  const site = await LoadSite.start({ guests_memory_bytes_max: 1 << 30 });
  try {
    await PARTS[name](site);
  } finally {
    await site.stop();
  }
}
agent.destroy();
