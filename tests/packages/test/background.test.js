// Unmodified libraries whose timeouts outlive a call, on three nodes.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { createClient } from "graphql-ws";
import { WebSocket } from "ws";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

/** Longer than a node keeps an idle instance. */
const IDLE_MS = 95_000;
const NEVER_MS = 3_600_000;
const PATIENT = { timeoutMs: 2 * IDLE_MS, pollMs: 500 };

describe("background work", { timeout: 900_000 }, () => {
  let node, client;
  const components = {};

  before(async () => {
    node = await TestNode.start(3);
    client = new Client([0, 1, 2].map((index) => node.cluster.url(index)));
    for (const name of ["graphql", "machine", "document"]) components[name] = (await node.deploy(name, `handlers/${name}.ts`)).path;
  });
  after(() => node?.stop());

  const redeploy = (name) => node.cluster.command("deploy", components[name], "--config", `BUILD=${Date.now()}`);

  function subscribe(test, key) {
    const [lines, closes] = [[], []];
    const url = node.url(`/v1/call/graphql/${key}`).replace("http", "ws");
    const graphql = createClient({ url, webSocketImpl: WebSocket, on: { closed: ({ code }) => closes.push(code) } });
    graphql.subscribe({ query: "subscription { said }" }, { next: ({ data }) => lines.push(data.said), error: console.error, complete() {} });
    test.after(() => graphql.dispose());
    async function hear(text) {
      await until("the subscription", () => client.object("graphql", key).say(text));
      await until(`the line ${text}`, () => lines.includes(text));
    }
    return { closes, hear };
  }

  for (const delay of [2000, IDLE_MS]) {
    it(`saves, takes a transition and serves a subscription after ${delay} ms without a call`, async (test) => {
      const [document, door, channel] = [client.object("document", `${delay}`), client.object("machine", `${delay}`), subscribe(test, delay)];
      await channel.hear("before");
      for (const text of ["a", "b"]) await document.type(text, delay);
      await door.open(delay);
      if (delay === IDLE_MS) assert.deepEqual([await document.saved(), await door.position()], ["", "open"]);
      await until("the save", async () => (await document.saved()) === "ab", PATIENT);
      await until("the transition", async () => (await door.position()) === "closed", PATIENT);
      await channel.hear("after");
      assert.deepEqual([channel.closes, await document.resets()], [[], 0]);
    });
  }

  it("reconnects a subscription after a deploy", async (test) => {
    const channel = subscribe(test, "deployed");
    await channel.hear("before");
    await redeploy("graphql");
    await channel.hear("after");
    assert.equal(channel.closes[0], 1012);
  });

  it("saves while the workload is paused", async (test) => {
    await node.cluster.command("pause", "document");
    test.after(() => node.cluster.command("resume", "document"));
    const document = client.object("document", "paused");
    await document.type("a", 200);
    await until("the save", async () => (await document.saved()) === "a");

    await document.type("b", NEVER_MS);
    const { timers } = JSON.parse(await node.cluster.command("timers", "document", "paused", "--json"));
    assert.deepEqual(timers.map(({ name }) => name), ["$wake"]);
    assert.notEqual(timers[0].waits_for, "person");
  });

  it("runs onReset once for each loss of memory", async () => {
    const document = client.object("document", "reset");
    await document.type("a", NEVER_MS);
    await assert.rejects(document.forbidden(), /not authorized/);
    await assert.rejects(document.reject());
    assert.equal(await document.type("b", NEVER_MS), "ab");
    const move = async () => node.cluster.command("node", "drain", `node-${(await node.owner("document", "reset", "resets")) + 1}`, "--yes");
    for (const [index, lose] of [() => redeploy("document"), move].entries()) {
      await lose();
      assert.deepEqual([await document.type("c", NEVER_MS), await document.type("d", NEVER_MS), await document.resets()], ["c", "cd", index + 1]);
    }
  });
});
