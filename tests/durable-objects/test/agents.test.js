// `agents`, through its wire protocol.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { until } from "../../page/nodes.js";
import { Comparison } from "../comparison.js";

/** Returns the messages up to the first one of a type. */
async function receiveUntil(peer, type) {
  const messages = [];
  while (messages.at(-1)?.type !== type) messages.push(await peer.nextJson());
  return messages;
}

async function join(endpoint, name) {
  const peer = await endpoint.connect(`/agents/counter-agent/${name}`);
  return { peer, welcome: await receiveUntil(peer, "cf_agent_mcp_servers") };
}

function call(peer, method, ...args) {
  peer.send({ type: "rpc", id: method, method, args });
  return receiveUntil(peer, "rpc");
}

describe("agents", () => {
  const comparison = new Comparison("agents");

  it("synchronizes state and runs callable methods", async () => {
    const { sum } = await comparison.check(async (endpoint) => {
      const [ada, bob] = [await join(endpoint, "shared"), await join(endpoint, "shared")];
      ada.peer.send({ type: "cf_agent_state", state: { count: 5, reminders: [] } });
      return {
        welcomes: [ada.welcome, bob.welcome],
        synchronized: await bob.peer.nextJson(),
        sum: await call(bob.peer, "add", 2),
        thrown: await call(ada.peer, "add", -1),
        notCallable: await call(ada.peer, "remind", "no"),
      };
    });
    assert.equal(sum.at(-1).result, 7);
  });

  it("starts again after destroy", () => comparison.check(async (endpoint) => {
    const path = "/agents/counter-agent/destroyed";
    const { peer } = await join(endpoint, "destroyed");
    await call(peer, "add", 2);
    await comparison.deleteAndAbort(endpoint, path);
    return { isClosed: "code" in (await peer.nextJson()), after: await endpoint.json(path) };
  }));

  it("fires a schedule once across a failover", async () => {
    const name = await comparison.deployment.remoteName("CounterAgent", "scheduled");
    const { before, after } = await comparison.check(async (endpoint, faults) => {
      const status = () => endpoint.json(`/agents/counter-agent/${name}`);
      const { peer } = await join(endpoint, name);
      const scheduled = await call(peer, "remindIn", 8, "tea");
      const before = await status();
      await faults.killOwner(`CounterAgent/${name}`);
      const announced = await receiveUntil(peer, "cf_agent_state");
      await until("the schedule's removal", async () => (await status()).schedules === 0);
      return { scheduled, before, announced: announced.at(-1), after: await status() };
    });
    assert.deepEqual([before.state.reminders, after.state.reminders], [[], ["tea"]]);
  });
});
