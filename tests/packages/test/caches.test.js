// Timeouts that outlive their call, on a node.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { TestNode } from "../node.js";

describe("housekeeping timeouts", { timeout: 600_000 }, () => {
  let node;
  const call = (method, ...values) => node.call("caches", "ada", method, values);

  before(async () => {
    node = await TestNode.start();
    await node.deploy("caches", "handlers/caches.ts");
  });
  after(() => node?.stop());

  it("expire cache entries between calls", async () => {
    for (const key of ["first", "second"]) {
      assert.deepEqual(await call("fill", key), [true, true]);
      await sleep(250);
      assert.deepEqual(await call("has", key), [false, false]);
    }
  });

  it("expire cache entries while a later call waits", async () => {
    await call("fill", "third");
    assert.deepEqual(await call("hasAfter", "third", 250), [false, false]);
  });

  it("cannot reach a later call", async () => {
    await call("leave");
    const { outcomes, ticks, leaked } = await call("report", 50);
    assert.deepEqual(Object.keys(outcomes).sort(), ["hint", "publish", "read", "request", "send", "thenable", "top-level", "write"]);
    for (const [name, outcome] of Object.entries(outcomes)) assert.match(outcome, /only during a call|after its call ended/, name);
    assert.ok(ticks > 1);
    assert.equal(leaked, null);
  });

  it("log the first cancellation of another timeout", async () => {
    await call("leave");
    let logs = "";
    while (!logs.includes("was cancelled")) logs = await node.cluster.command("logs", "caches");
    assert.deepEqual(logs.match(/of \d+ ms was cancelled/g), ["of 60000 ms was cancelled"]);
  });
});
