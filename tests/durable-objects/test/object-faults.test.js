// A short run of the load that `cargo xtask faults --kind classes` sends to Durable Objects. SHARDLOOM_RUNS sets the rounds of faults.

import assert from "node:assert/strict";
import { resolve } from "node:path";
import { test } from "node:test";

import { startMock } from "../../classes/mock.js";
import { Run } from "../../classes/run.js";
import { runShop } from "../../classes/shop-load.js";
import { Nodes, PATIENT_DEPLOYS, until } from "../../page/nodes.js";

const ROUNDS = Number(process.env.SHARDLOOM_RUNS ?? 1);
const NODES = [0, 1, 2];

test("calls and charges happen at most once under moves, kills and pauses", async (context) => {
  const cluster = await Nodes.start(NODES.length, ["--set", "http.loopback_grants=true", ...PATIENT_DEPLOYS]);
  const run = new Run(NODES.map((index) => cluster.url(index)), await startMock());
  context.after(() => {
    run.isStopping = true;
    run.mock.close();
    return cluster.end();
  });
  await cluster.command("deploy", resolve(import.meta.dirname, "../../classes/shop"));
  await cluster.command("settings", "set", "flap_limit=0");
  const load = runShop(run);
  const sales = () => run.counts["acknowledged sales"] ?? 0;
  const nodeOf = async (name) => (await cluster.ask("GET", "/v1/status")).nodes.find((node) => node.name === name);
  const untilEmpty = (name) => until(`${name} to lose its shards`, async () => (await nodeOf(name)).shards_owned === 0, { timeoutMs: 60_000 });

  async function untilMoreSales() {
    const goal = sales() + 50;
    await until("more sales", () => sales() >= goal);
  }

  const faults = {
    async move(index, name) {
      const unknown = run.counts["unknown outcomes"];
      await cluster.command("node", "quarantine", name);
      await untilEmpty(name);
      await cluster.command("node", "release", name);
      assert.equal(run.counts["unknown outcomes"], unknown, "a planned move has cut an event short");
    },
    async kill(index, name) {
      await cluster.kill(index);
      await untilEmpty(name);
      cluster.begin(index);
    },
    async pause(index, name) {
      await cluster.pause(index);
      await untilEmpty(name);
      cluster.resume(index);
    },
  };
  for (let step = 0; step < ROUNDS * 3; step++) {
    // The commands go to the first node.
    const index = 1 + (step % 2);
    const name = `node-${index + 1}`;
    await until(`${name} to own shards`, async () => (await nodeOf(name)).shards_owned > 10, { timeoutMs: 90_000 });
    await untilMoreSales();
    await Object.values(faults)[step % 3](index, name);
    await cluster.healthy(NODES.length);
  }
  await untilMoreSales();
  run.isStopping = true;
  await load;
  context.diagnostic(JSON.stringify(run.counts));
});
