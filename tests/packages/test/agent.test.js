// `examples/agent` on three nodes, with the real `openai` package and a mock model.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { startModel } from "../mocks/model.js";
import { TestNode } from "../node.js";

const NODES = [0, 1, 2];
const DRAFT = "Dear Ada";
const SUBJECT_PROMPT = `Write a subject line for this email:\n${DRAFT}`;
/** Long enough to kill a node meanwhile. */
const DELAY_MS = 10_000;
const CANCEL_ROUNDS = 10;

/** An answer that stops after its first token until `release` is called. Each request gets it from the start. */
function heldAnswer(first, rest) {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  async function* tokens() {
    yield first;
    await released;
    yield rest;
  }
  return { tokens: { [Symbol.asyncIterator]: tokens }, release };
}

describe("the agent example", { timeout: 900_000 }, () => {
  let node, cluster, model, client, flags;

  before(async () => {
    [node, model] = [await TestNode.start(3), await startModel()];
    ({ cluster } = node);
    // The shard can return to the same node after every kill, and the fourth would quarantine it.
    await cluster.command("settings", "set", "flap_limit=0");
    client = new Client(NODES.map((index) => cluster.url(index)), { triesMax: 100 });
    flags = ["--config", `OPENAI_BASE_URL=${model.url}/v1`, "--config", "OPENAI_API_KEY=test-key", "--grant", "call:mailbox", ...model.grant];
    await node.deploy("mailbox", "../../examples/agent/mailbox/handler.ts");
    await node.deploy("agent", "../../examples/agent/workflow/handler.ts", ...flags);
  });
  after(async () => {
    model?.stop();
    await node?.stop();
  });

  const requestsFor = (prompt) => model.requests.filter(({ body }) => JSON.parse(body).messages[0].content === prompt);
  const openRequest = (prompt) => until("a request to the model", () => requestsFor(prompt).find(({ abortedAt }) => abortedAt === undefined));
  const reached = (agent, name) => until(`the step ${name}`, () => agent.status().then(({ step }) => step?.name === name && step));

  /** Collects the updates of a run's subscription. */
  async function subscribed(agent, test) {
    const [subscription, updates] = [agent.status.subscribe(), []];
    test.after(() => subscription.close());
    await subscription.next();
    void (async () => {
      for await (const update of subscription) updates.push(update);
    })();
    return updates;
  }

  /** Kills the node that owns a run. Returns a function that restarts it. */
  async function killOwner(key) {
    const owner = await until("the owner", async () => {
      const { headers } = await fetch(cluster.url(0, `/v1/call/agent/${key}?method=draft`));
      const index = NODES.find((one) => new URL(cluster.url(one)).host === headers.get("shardloom-node-http"));
      return index !== undefined && { index };
    });
    await cluster.kill(owner.index);
    return async () => {
      cluster.begin(owner.index);
      await cluster.healthy(3);
    };
  }

  /** Kills the owner while it reads a model's answer, and waits until the next owner has repeated the request. */
  async function killDuringRequest(key, prompt) {
    const request = await openRequest(prompt);
    const restart = await killOwner(key);
    await until("the end of the first request", () => request.abortedAt);
    await openRequest(prompt);
    await restart();
  }

  it("commits each step once, although the owner is killed in each and the deploy is rolled back", async (test) => {
    await node.deploy("agent", "handlers/agent-next.ts", ...flags);
    const [draft, subject] = [heldAnswer("Dear", " Ada"), heldAnswer("Our", " offer")];
    model.scripts.set("Write an offer", draft).set(SUBJECT_PROMPT, subject);
    const agent = client.object("agent", "offer");
    const updates = await subscribed(agent, test);
    const { id } = await agent.start("ada", "Write an offer", DELAY_MS);

    await until("the first token", () => updates.some(({ kind, data }) => kind === "hint" && data.text === "Dear"));
    await killDuringRequest("offer", "Write an offer");
    assert.deepEqual(await agent.draft(), { text: null, completions: 0 });
    draft.release();

    await reached(agent, "approved");
    await (await killOwner("offer"))();
    assert.deepEqual(await agent.draft(), { text: DRAFT, completions: 1 });
    await cluster.command("rollback", "agent");
    assert.equal(await agent.signal("approved", true), true);
    // The earlier version does not reach the stored step.
    assert.match(await until("the stall", async () => (await agent.status()).stall?.message), /audit/);
    await cluster.command("workflow", "resume", "agent", "offer", "--skip-unreached");

    const { wakeAt } = await reached(agent, "undo window");
    const restart = await killOwner("offer");
    assert.ok(Date.now() < wakeAt, "the test was too slow to kill the owner during the sleep");
    await restart();

    await killDuringRequest("offer", SUBJECT_PROMPT);
    const mailbox = client.object("mailbox", "ada");
    assert.deepEqual(await mailbox.list(), []);
    subject.release();

    // This kill races with the delivery of the message.
    await until("the end of the run", async () => (await agent.status()).status === "completed");
    await (await killOwner("offer"))();
    await until("the email", async () => (await mailbox.list()).length > 0);
    await until("no pending message", async () => (await cluster.command("messages", "mailbox")).startsWith("no "));

    assert.deepEqual(await mailbox.list(), [{ subject: "Our offer", body: DRAFT }]);
    assert.deepEqual(await agent.draft(), { text: DRAFT, completions: 2 });
    assert.match(await cluster.command("state", "agent", "offer"), / audits +1$/m);
    const { result, steps } = await agent.status();
    assert.equal(result, "sent");
    const expected = ["audit completed 1", "draft completed 1", "approved completed 0", "undo window completed 0", "send completed 1"];
    assert.deepEqual(steps.map(({ name, status, attempts }) => `${name} ${status} ${attempts}`), expected);
    assert.ok(steps[3].finishedAt >= wakeAt, "the sleep ended early");
    for (const [prompt, step] of [["Write an offer", "draft"], [SUBJECT_PROMPT, "send"]]) {
      const keys = requestsFor(prompt).map(({ headers }) => headers["idempotency-key"]);
      assert.ok(keys.length > 1);
      assert.deepEqual(new Set(keys), new Set([`${id}:${step}:0`]));
      test.diagnostic(`the step ${step} sent its request ${keys.length} times`);
    }
    await until("the last event", () => updates.some(({ kind, data }) => kind !== "hint" && data.status === "completed"));
  });

  it("stops a running step when it is cancelled", async (test) => {
    const latencies = [];
    for (let round = 0; round < CANCEL_ROUNDS; round++) {
      const key = `cancel-${round}`;
      model.scripts.set(key, heldAnswer("Dear", " Bob"));
      const agent = client.object("agent", key);
      const updates = await subscribed(agent, test);
      await agent.start("bob", key);
      await until("the first token", () => updates.some(({ kind }) => kind === "hint"));
      const request = await openRequest(key);

      const cancelledAt = performance.now();
      assert.equal(await agent.cancel("not needed"), true);
      latencies.push(Math.round((await until("the closed connection", () => request.abortedAt)) - cancelledAt));
      const { status, error, steps } = await agent.status();
      assert.deepEqual([status, error, steps.at(-1).name, steps.at(-1).status], ["cancelled", "not needed", "draft", "cancelled"]);
      assert.deepEqual(await agent.draft(), { text: null, completions: 0 });
    }
    assert.deepEqual(model.requests.filter(({ body, abortedAt }) => body.includes("cancel-") && abortedAt === undefined), []);
    test.diagnostic(`from cancel() to the closed connection, in ms: ${latencies.sort((one, other) => one - other).join(" ")}`);
  });
});
