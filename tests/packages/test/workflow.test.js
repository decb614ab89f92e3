// The workflow library in the real engine, on one node. `sdk/javascript/test` has the cases that need no node.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";

import { Client } from "../../../sdk/client-javascript/client.js";
import { until } from "../../page/nodes.js";
import { startMock } from "../mocks/server.js";
import { TestNode } from "../node.js";

describe("a workflow on a node", { timeout: 600_000 }, () => {
  let node, mock, client, component;
  /** The responses that the mock has not sent, by path. */
  const held = new Map();

  before(async () => {
    [node, mock] = [await TestNode.start(), await startMock(({ path }, response) => held.set(path, response))];
    component = (await node.deploy("cases", "handlers/workflow-cases.ts", ...mock.grant)).path;
    await node.cluster.command("deploy", component, "--name", "hasty", "--limit", "deadline_ms=200");
    client = new Client([node.url("")]);
  });
  after(async () => {
    mock?.stop();
    await node?.stop();
  });

  async function start(name, key = name, workload = "cases") {
    const run = client.object(workload, key);
    await run.start(name, `${mock.url}/${key}`);
    return run;
  }
  const reached = (run, status) => until(`the status ${status}`, () => run.status().then((found) => found.status === status && found));

  it("discards the writes of failed attempts (review case 4)", async () => {
    const run = await start("retry");
    assert.equal((await reached(run, "completed")).result, 3);
    assert.deepEqual(await run.attempts(), ["attempt 3"]);
  });

  it("reports a deleted timer, and sets it again", async () => {
    const run = await start("pause");
    await reached(run, "waiting");
    await node.cluster.command("timers", "cases", "pause", "--drop", "$workflow");
    assert.equal((await run.status()).stalled, true);
    await start("pause");
    assert.equal((await run.status()).stalled, undefined);
    await run.signal("go");
    assert.equal((await reached(run, "completed")).result, false);
  });

  it("stalls a run that races a wait against setTimeout", async () => {
    const run = await start("raceTimeout");
    assert.match(await until("the stall", async () => (await run.status()).stall?.message), /setTimeout in run cannot fire/);
  });

  it("closes the request of an attempt that times out", async () => {
    const run = await start("timeout");
    assert.match((await reached(run, "failed")).error, /timed out after 2000 ms/);
    await until("the closed connection", () => mock.requests.find(({ path }) => path === "/timeout").abortedAt);
  });

  it("shows a running step, and holds a signal until the step has finished", async () => {
    const run = await start("request");
    const response = await until("the request", () => held.get("/request"));
    const signalled = run.signal("go", "early");
    assert.equal((await run.status()).step.status, "running");
    response.end();
    assert.equal(await signalled, true);
    assert.equal((await reached(run, "completed")).result[1], "early");
    assert.equal(mock.requests.filter(({ path }) => path === "/request").length, 1);
  });

  it("has a new step.key after an operator has erased a running step (review case 17)", async () => {
    const first = await (await start("request", "erased")).status();
    await until("the request", () => held.delete("/erased"));
    await node.cluster.command("erase", "cases", "erased", "--yes");
    const run = await start("request", "erased");
    (await until("the second request", () => held.get("/erased"))).end();
    await run.signal("go");
    const { id, result } = await reached(run, "completed");
    assert.notEqual(id, first.id);
    assert.equal(result[0], `${id}:request:0`);
  });

  it("cancels the loser of a race", async () => {
    const run = await start("race");
    assert.deepEqual((await reached(run, "completed")).steps.map(({ status }) => status), ["cancelled", "completed"]);
    assert.deepEqual(await run.attempts(), []);
  });

  it("accepts a timely signal that a body has delayed beyond the timeout", async () => {
    const run = await start("overlap");
    const response = await until("the request", () => held.get("/overlap"));
    const [signalled, { steps }] = [run.signal("go", "timely"), await run.status()];
    await until("the timeout", () => Date.now() > steps[0].wakeAt);
    response.end();
    assert.deepEqual([await signalled, (await reached(run, "completed")).result[0]], [true, "timely"]);
  });

  it("resumes the runs that a bad version has left waiting for the wrong signal", async () => {
    await node.cluster.command("deploy", component, "--name", "typos", "--config", "CHANGED=true");
    const run = await start("typo", "typo", "typos");
    await run.signal("go");
    await until("the last turn", async () => JSON.parse(await node.cluster.command("timers", "typos", "typo", "--json")).timers.length === 0);
    await node.cluster.command("deploy", component, "--name", "typos", "--config", "CHANGED=");
    assert.match(await node.cluster.command("workflow", "resume", "typos", "--version", "1"), /resumed 1 of 1/);
    await reached(run, "completed");
  });

  it("leaves a dead letter if the callee has no grant for its reply", async () => {
    await node.cluster.command("deploy", component, "--name", "callee");
    await node.cluster.command("deploy", component, "--name", "caller", "--grant", "call:callee");
    const run = await start("ask", "ask", "caller");
    await until("the dead letter", async () => /call:caller/.test(await node.cluster.command("messages", "callee", "--dead-letters")));
    await node.cluster.command("deploy", component, "--name", "callee", "--grant", "call:caller");
    await node.cluster.command("messages", "callee", "--retry-all");
    assert.equal((await reached(run, "completed")).result, 1);
  });

  it("counts each failed run as an error of its version", async () => {
    await node.cluster.command("deploy", component, "--name", "failing");
    for (const key of "abc") await reached(await start("fail", key, "failing"), "failed");
    await until("three errors", async () => JSON.parse(await node.cluster.command("workloads", "failing", "--json")).versions[0].errors === 3);
  });

  it("starts a run while more steps wait than objects may be busy", async () => {
    const keys = Array.from({ length: 300 }, (_, index) => `waiting-${index}`);
    const runs = await Promise.all(keys.map((key) => start("count", key)));
    await until("all requests", () => keys.every((key) => held.has(`/${key}`)));
    await reached(await start("retry", "short"), "completed");
    for (const key of keys) held.get(`/${key}`).end();
    for (const run of runs) await reached(run, "completed");
  });

  it("recurses 2,500 frames deep", async () => {
    assert.equal(await client.object("cases", "deep").recurse(2500), 2500);
  });

  it("waits for a request that is not awaited", async () => {
    const call = client.object("cases", "forgetful").forget(`${mock.url}/forgotten`);
    (await until("the request", () => held.get("/forgotten"))).end();
    await call;
    assert.equal(mock.requests.find(({ path }) => path === "/forgotten").abortedAt, undefined);
  });

  it("leaves a step that exceeds its deadline to the node's retries (review case 4)", async () => {
    const run = await start("spin", "spin", "hasty");
    await until("two failed turns", async () => JSON.parse(await node.cluster.command("timers", "hasty", "spin", "--json")).timers[0].tries >= 2);
    const { step } = await run.status();
    assert.deepEqual([step.status, step.attempts, await run.attempts()], ["running", 1, []]);
    assert.equal(await run.cancel(), true);
  });

  it("cancels a step that computes without awaiting", async () => {
    await node.cluster.command("deploy", component, "--name", "patient", "--limit", "deadline_ms=600000");
    const run = await start("spin", "spin", "patient");
    await until("the running step", async () => (await node.cluster.command("logs", "patient")).includes("spinning"));
    assert.equal(await run.cancel.with({ timeout: 30_000 })(), true);
    assert.deepEqual(await run.attempts(), []);
  });

  it("stalls on a step of another kind, and resumes after a rollback (review case 11)", async () => {
    const run = await start("changed");
    await reached(run, "waiting");
    await node.cluster.command("deploy", component, "--name", "cases", "--config", "CHANGED=true", ...mock.grant);
    await run.signal("go", "done");
    await until("the dead letter", async () => (await run.status()).deadLetter);
    assert.match(await node.cluster.command("timers", "cases", "--dead-letters"), /the journal has step.do\("first"\)/);
    await node.cluster.command("rollback", "cases");
    await node.cluster.command("timers", "cases", "--retry-all");
    assert.equal((await reached(run, "completed")).result, "done");
  });

  it("replays the longest journal within its deadline", async (test) => {
    const { steps, result } = await reached(await start("replay"), "completed");
    assert.equal(steps.length, 1000);
    test.diagnostic(`one commit and a replay of 999 steps: ${result - steps.at(-1).startedAt} ms`);
  });
});
