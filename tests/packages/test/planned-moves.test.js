// Planned shard moves under workflow steps that wait for another service.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

const STEP_MS = 20_000;
/** The age from which a move waits for any call. */
const LONG_CALL_MS = 1000;
const RUNS = 24;
/** Longer than a node's report that it is compiling stays valid. */
const STABLE_MS = 4000;
const PATIENT = { timeoutMs: 120_000, pollMs: 250 };

describe("a planned move", { timeout: 900_000 }, () => {
  let node, cluster, mock, client;

  before(async () => {
    mock = await startMock(({ path }, response) => path.startsWith("/endless") || setTimeout(() => response.end(), STEP_MS));
    ({ cluster } = node = await TestNode.start(3));
    client = new Client([cluster.url(0)], { triesMax: 100 });
    await node.deploy("cases", "handlers/workflow-cases.ts", ...mock.grant);
  });
  after(async () => {
    mock?.stop();
    await node?.stop();
  });

  const requests = (prefix) => mock.requests.filter(({ path }) => path.startsWith(`/${prefix}`));
  const drain = () => cluster.command("node", "drain", "node-3", "--yes");
  const completed = (run) => until("the end of a run", async () => (await run.status()).status === "completed", PATIENT);

  async function add() {
    await cluster.command("node", "add", "node-3");
    await until("three nodes", () => cluster.healthy(3), PATIENT);
  }

  async function startSteps(prefix) {
    const runs = Array.from({ length: RUNS }, (_, index) => client.object("cases", `${prefix}-${index}`));
    await Promise.all(runs.map((run) => run.start("count", `${mock.url}/${prefix}`)));
    await until("the requests", () => requests(prefix).length === RUNS);
    await sleep(LONG_CALL_MS);
    return runs;
  }

  for (const change of [drain, add]) {
    it(`repeats no step in \`node ${change.name}\``, async () => {
      const runs = await startSteps(change.name);
      await change();
      for (const run of runs) {
        await completed(run);
        assert.deepEqual(await run.attempts(), ["attempt 0"]);
      }
      assert.equal(requests(change.name).length, RUNS);
    });
  }

  it("gives a returning node each shard once", async () => {
    const shards = () => cluster.ask("GET", "/v1/shards");
    const { id } = (await cluster.ask("GET", "/v1/status")).nodes.find(({ name }) => name === "node-3");
    await cluster.command("settings", "set", "flap_limit=0");
    for (let round = 0; round < 4; round++) {
      await cluster.kill(2);
      await until("the failover", async () => (await shards()).every(({ owner }) => owner !== id));
      cluster.begin(2);
      const [received, lost] = [new Set(), new Set()];
      let changedAt;
      async function isStable() {
        const count = received.size;
        for (const { shard, owner } of await shards()) {
          if (owner === id) received.add(shard);
          else if (received.has(shard)) lost.add(shard);
        }
        if (received.size > count) changedAt = Date.now();
        return Date.now() - changedAt > STABLE_MS;
      }
      await until("a stable placement", isStable, { ...PATIENT, pollMs: 20 });
      assert.deepEqual([...lost], []);
    }
  });

  it("aborts an endless step after the limit, and then runs the deferred timers", async () => {
    await startSteps("endless");
    const drained = drain();
    const short = Array.from({ length: RUNS }, (_, index) => client.object("cases", `short-${index}`));
    await Promise.all(short.map((run) => run.start("retry")));
    await drained;
    await until("the repeated requests", () => requests("endless").length >= 2 * RUNS);
    for (const run of short) await completed(run);
  });
});
