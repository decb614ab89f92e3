// Objects that call each other, and events that commit in parts.

import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { until } from "../../page/nodes.js";
import { Comparison } from "../comparison.js";

/** Longer than a test waits, so that only a fault ends such an event. */
const FOREVER_MS = 50_000;

/** Waits until a log has a number of entries, and returns them. */
const entriesOf = (endpoint, name, count) =>
  until(`${count} entries in ${name}`, async () => {
    const entries = await endpoint.json(`/Log/${name}/entries`, []);
    return entries.length >= count && entries;
  });

describe("calls between objects", () => {
  // With two permits, the callers would leave none for the objects that they await.
  const comparison = new Comparison("calls", ["--set", "limits.busy_objects_max=2"]);
  const call = (name, method, ...args) => comparison.deployment.endpoint.json(`/Caller/${name}/${method}`, args);
  const logged = (name, count) => entriesOf(comparison.deployment.endpoint, name, count);

  it("gives workerd's results", async () => {
    const transcript = await comparison.check(async (endpoint) => ({
      basics: [await endpoint.json("/Caller/basics/basics", []), await entriesOf(endpoint, "basics", 3)],
      fanOut: await endpoint.json("/Caller/fan/fanOut", [150]),
      chain: await endpoint.json("/Caller/a/relay", [[..."bcdefghij"]]),
      commit: await endpoint.json("/Caller/commit/transact", [0, false]),
      rollback: await endpoint.json("/Caller/rollback/transact", [0, true]),
      pages: await endpoint.json("/Caller/pages/syncPages", []),
      alarms: [await endpoint.json("/Caller/alarms/startAlarms", []), await entriesOf(endpoint, "alarms", 3)],
    }));
    assert.deepEqual(transcript.fanOut, { isInOrder: true, highest: 30 });
    assert.deepEqual(transcript.rollback, { keys: ["after", "before"], hasAlarm: false });
    assert.deepEqual(transcript.pages, { count: 10, readable: 10 });
  });

  it("calls from a socket's handlers as on workerd", async () => {
    const transcript = await comparison.check(async (endpoint) => {
      const peer = await endpoint.connect("/Caller/chat/socket");
      peer.send("hello");
      const frames = [await peer.next(), await peer.next(), await peer.next()];
      peer.socket.close(1000);
      return { frames, entries: await entriesOf(endpoint, "chat", 3) };
    });
    assert.deepEqual(transcript.entries, ["connect", "hello", "close"]);
  });

  it("names a cycle", async () => {
    const [first, second] = await Promise.all(["Caller/first", "Caller/second"].map((object) => comparison.deployment.keyOf(object)));
    const { message } = await call("outer", "relay", ["first", "second", "first"]);
    assert.ok(message.includes(`the calls form a cycle: ${first} -> ${second} -> ${first}.`), message);
    assert.match((await call("first", "relay", ["first"])).message, /the calls form a cycle/);
  });

  it("names objects that wait for each other, and waits for one that is only busy", async () => {
    for (const names of [["x", "y"], ["u", "v", "w"]]) {
      const keys = await Promise.all(names.map((name) => comparison.deployment.keyOf(`Caller/${name}`)));
      await Promise.all(names.map((name) => call(name, "stored")));
      const results = await Promise.all(names.map((name, index) => call(name, "callLater", names.at(index - 1), 1000)));
      const errors = results.flatMap((result) => result.message ?? []);
      assert.notEqual(errors.length, 0);
      for (const error of errors) assert.ok(error.includes("waiting for each other") && keys.every((key) => error.includes(key)), error);
    }
    const busy = call("busy", "transact", 2500, false);
    await logged("busy", 1);
    assert.deepEqual(await call("patient", "relay", ["busy"]), ["patient", "busy"]);
    await busy;
  });

  it("reports an unknown outcome if an event fails after a part", async () => {
    const { message, executed, retryable } = await call("reset", "resetAfterSync");
    assert.match(message, /after it had committed a part.*a bug/);
    assert.deepEqual([executed, retryable, await call("reset", "stored")], ["unknown", false, { before: true }]);
  });

  it("finishes an event before a planned move", async () => {
    const name = await comparison.deployment.remoteName("Caller", "moved");
    const result = call(name, "transact", 3000, false);
    await logged(name, 1);
    await comparison.deployment.moveShard(`Caller/${name}`);
    assert.deepEqual([await result, await logged(name, 1)], [{ keys: ["after", "before", "inside"], hasAlarm: true }, ["transact"]]);
  });

  it("keeps the earlier writes after a crash, drops the open transaction, and does not run the request again", async () => {
    const name = await comparison.deployment.remoteName("Caller", "crashed");
    const result = call(name, "transact", FOREVER_MS, false);
    await logged(name, 1);
    await comparison.deployment.killOwner(`Caller/${name}`);
    const { message, executed, retryable } = await result;
    assert.match(message, /interrupted after it had committed a part/);
    assert.deepEqual([executed, retryable], ["unknown", false]);
    assert.deepEqual([await call(name, "state"), await logged(name, 1)], [{ keys: ["before"], hasAlarm: false }, ["transact"]]);
  });

  it("does not repeat the call of a close handler after a crash", async () => {
    const name = await comparison.deployment.remoteName("Caller", "closed");
    await call(name, "delayClose", FOREVER_MS);
    const peer = await comparison.deployment.endpoint.connect(`/Caller/${name}/socket`);
    await peer.next();
    peer.socket.close(1000);
    await logged(name, 2);
    await comparison.deployment.killOwner(`Caller/${name}`);
    const { cluster, deployment } = comparison;
    await until("the retry of the hook", async () => /no messages/.test(await cluster.command("messages", deployment.workload)));
    assert.deepEqual(await logged(name, 2), ["connect", "close"]);
  });
});
