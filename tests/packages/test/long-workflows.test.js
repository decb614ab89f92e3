// Long runs, for which the node keeps an instance. They must behave as if every turn replayed them.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { randomOf } from "../../../sdk/javascript/test/random.js";
import { until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

const ACTIONS = ["do", "do", "do", "all", "wait", "wait", "flaky", "retries"];

function actionsOf(seed) {
  const random = randomOf(seed);
  return Array.from({ length: 40 }, () => random.pick(ACTIONS));
}

describe("a long run", { timeout: 600_000 }, () => {
  let node, client;

  before(async () => {
    node = await TestNode.start();
    await node.deploy("long", "handlers/workflow-long.ts");
    client = new Client([node.url("")]);
  });
  after(() => node?.stop());

  const reached = (run, status) => until(`the status ${status}`, () => run.status().then((found) => found.status === status && found));

  /** Starts a run that waits for a signal after 30 steps. */
  async function startWaiting(key) {
    const run = client.object("long", key);
    await run.start([...Array(30).fill("do"), "wait", "do"]);
    await reached(run, "waiting");
    return run;
  }

  it("is not replayed for each step", async () => {
    const run = client.object("long", "steps");
    await run.start(Array(150).fill("do"));
    const { result } = await reached(run, "completed");
    assert.ok(result.replays <= 20, `${result.replays} replays`);
  });

  it("is replayed once for each failed attempt, on the same instance", async () => {
    const run = client.object("long", "failures");
    const actions = [...Array(20).fill("do"), ...Array(30).fill("flaky")];
    await run.start(actions);
    const { result } = await reached(run, "completed");
    assert.deepEqual(result.results, [...actions.keys()]);
    assert.ok(result.replays > 30 && result.replays <= 50, `${result.replays} replays`);
  });

  it("gives exact results beside other runs, signals, calls and failed attempts", async () => {
    const check = async (seed) => {
      const [run, actions] = [client.object("long", `seed-${seed}`), actionsOf(seed)];
      await run.start(actions);
      for (const position of actions.keys().filter((index) => actions[index] === "wait")) {
        await reached(run, "waiting");
        assert.equal(await run.peek(), null);
        await run.signal("next", position);
      }
      const { result } = await reached(run, "completed");
      assert.deepEqual(result.results, actions.map((action, position) => (action === "all" ? Array(3).fill(position) : position)));
      const additions = { do: 1, flaky: 1, all: 4, retries: 5, wait: 0 };
      assert.equal(await run.sum(), actions.reduce((sum, action, position) => sum + additions[action] * position, 0));
    };
    await Promise.all([1, 2, 3, 4, 5, 6].map(check));
  });

  it("is not replayed for each reply, and continues after its node is killed", async () => {
    const run = client.object("long", "calls");
    await run.start(["calls", "wait", "calls"]);
    await until("the wait", async () => (await run.status()).step?.name === "next");
    await run.signal("next", 1);
    await node.cluster.kill(0);
    node.cluster.begin(0);
    const { result } = await reached(run, "completed");
    const echoes = [...Array(200).keys()];
    assert.deepEqual(result.results, [echoes, 1, echoes]);
    assert.ok(result.replays <= 3, `${result.replays} replays`);
  });

  it("does not continue under the key of an erased one", async () => {
    const erasures = { method: (run) => run.forget(), operator: () => node.cluster.command("erase", "long", "operator", "--yes") };
    for (const [key, erase] of Object.entries(erasures)) {
      const run = await startWaiting(key);
      await erase(run);
      await run.start(["do", "do"]);
      assert.deepEqual((await reached(run, "completed")).result.results, [0, 1]);
    }
  });

  it("does not continue after it is cancelled", async () => {
    const run = await startWaiting("cancelled");
    const sum = await run.sum();
    await run.cancel();
    assert.equal(await run.signal("next"), false);
    assert.deepEqual([(await run.status()).status, await run.sum()], ["cancelled", sum]);
  });
});
