// Generated programs over stubs, requests and sockets. SHARDLOOM_SEED sets the first seed, and SHARDLOOM_RUNS their number.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Comparison } from "../comparison.js";
import { seedsOf } from "../generators/random.js";
import { generateExchange, performExchange } from "../generators/requests.js";
import { Clients, generateSocketScript } from "../generators/sockets.js";
import { generateStubProgram } from "../generators/stubs.js";

/** The number of seeds that run at once. */
const LANES = 4;

/** Compares the transcripts of each seed's input, and prints the first input that fails. */
async function checkSeeds(test, comparison, seeds, generate, perform) {
  const waiting = [...seeds];
  async function runLane() {
    for (let seed; (seed = waiting.shift()) !== undefined; ) {
      const input = generate(seed);
      try {
        await comparison.check(async (endpoint) => ({ transcript: await perform(endpoint, `${seed}`, input) }));
      } catch (error) {
        waiting.length = 0;
        test.diagnostic(`seed ${seed}: ${JSON.stringify(input)}`);
        throw error;
      }
    }
  }
  await Promise.all(Array.from({ length: LANES }, runLane));
}

async function performSockets(endpoint, room, steps) {
  const clients = new Clients(endpoint, room);
  await clients.perform(steps).finally(() => clients.disconnect());
  return clients.transcript;
}

function compareGenerated(comparison, runs) {
  it("stubs match workerd", (test) =>
    checkSeeds(test, comparison, seedsOf(runs.stubs), generateStubProgram, (endpoint, name, program) => endpoint.json(`/stubs/${name}`, program)));

  it("requests and responses match workerd", (test) => checkSeeds(test, comparison, seedsOf(runs.requests), generateExchange, performExchange));

  it("sockets match workerd", (test) => checkSeeds(test, comparison, seedsOf(runs.sockets), generateSocketScript, performSockets));
}

describe("generated programs", () => {
  const comparison = new Comparison("generated");
  compareGenerated(comparison, { stubs: 100, requests: 200, sockets: 20 });

  it("sockets match workerd after hibernation", async () => {
    const seeds = seedsOf(8).slice(0, 32);
    await comparison.check(async (endpoint, faults) => {
      const rooms = seeds.map((seed) => ({ clients: new Clients(endpoint, `hibernating-${seed}`), steps: generateSocketScript(seed, ["hibernate"]) }));
      const half = (steps) => steps.length >> 1;
      try {
        await Promise.all(rooms.map(({ clients, steps }) => clients.perform(steps.slice(0, half(steps)))));
        await faults.evictObjects();
        await Promise.all(rooms.map(({ clients, steps }) => clients.perform(steps.slice(half(steps)))));
      } finally {
        for (const { clients } of rooms) clients.disconnect();
      }
      return { transcripts: rooms.map(({ clients }) => clients.transcript) };
    });
    for (const seed of seeds) assert.ok((await comparison.deployment.endpoint.json(`/sockets/hibernating-${seed}/instances`, null)) > 1);
  });

  it("the closes that the generator omits differ as listed", () => comparison.check(async (endpoint) => {
    const connect = (peer, onClose) => ["connect", peer, { style: "hibernate", tags: [], onOpen: [], onClose }];
    const transcript = await performSockets(endpoint, "omitted", [
      connect(0, []),
      ["call", 0, [["close", "self", []]]],
      connect(1, [["close", "self", [4001, "from the object"]]]),
      ["close", 1, 4000, "from the client"],
    ]);
    return { "close without a code": transcript[1].frames[0][0], "reply to a client's close": transcript[3].frames[1][0] };
  }));
});

describe("generated programs with an older compatibility date", () => {
  // Each further node would compile the program again.
  const comparison = new Comparison("generated-2025", [], 1);
  compareGenerated(comparison, { stubs: 30, requests: 60, sockets: 8 });
});
