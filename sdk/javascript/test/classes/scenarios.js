// Scenarios that must have the same result in handler tests and on a node. `tests/packages` runs them on a node.
//
// A host provides `probe(key, headers)` and `cache(key)`, which return stubs, and `until(what, condition)`. A stub's errors
// have a `tag`, which is "trap" for a trap. A socket has `send`, `close`, and the promises `next()` and `closed()`.

import assert from "node:assert/strict";
import { test } from "node:test";

const nextJson = async (socket) => JSON.parse(await socket.next());

/** Connects to a probe, and consumes the first message. */
async function join(probe, name) {
  const socket = await probe.$connect({ name });
  await socket.next();
  return socket;
}

export function classScenarios(host) {
  test("arguments are validated, converted and defaulted", async () => {
    const probe = host.probe("arguments");
    assert.equal(await probe.add("5"), 5);
    await assert.rejects(probe.add(1.5), { tag: "invalid", message: /argument 1 of add is not valid: expected an integer/ });
    await assert.rejects(probe.add(), { tag: "invalid" });
    await assert.rejects(probe.add(1, 2), { tag: "invalid", message: /at most 1 argument, got 2/ });
    assert.deepEqual([await probe.count(), await probe.count(undefined), await probe.count(3)], [5, 5, 15]);
    assert.deepEqual(await probe.echo([1], null, { "ü": "👋" }), [[1], null, { "ü": "👋" }]);
    assert.equal(await probe.read("missing"), undefined);
  });

  test("state holds JSON and bytes, and timers can be listed and cancelled", async () => {
    const probe = host.probe("storage");
    const row = (key) => [key, { key }];
    assert.deepEqual(await probe.storage(), [[row("a/1"), row("a/é")], [row("a/é")], [0, 255]]);
    assert.deepEqual(await probe.planAndCancel(), [true, false, [["b", 7_200_000, "note", ["timer", "b"]]]]);
  });

  test("state, timers, messages and frames commit together, also across await", async () => {
    const [probe, other] = [host.probe("atomic"), host.probe("atomic-other")];
    const socket = await join(probe, "ada");
    await assert.rejects(probe.everything("reject"), { tag: "conflict" });
    await assert.rejects(probe.everything("trap"), { tag: "trap" });
    await probe.everything("commit");
    await host.until("the timer and the message", async () => (await probe.notes()).length > 0 && (await other.notes()).length > 0);
    assert.equal(await probe.count(), 1);
    assert.deepEqual(await probe.notes(), [["notes/timer/commit", true]]);
    assert.deepEqual(await other.notes(), [["notes/message/commit", "atomic"]]);
    assert.equal(await socket.next(), "commit");
  });

  test("calls that await do not interleave", async () => {
    const probe = host.probe("serial");
    await Promise.all(Array.from({ length: 10 }, () => probe.slowIncrement()));
    assert.equal(await probe.count(), 10);
  });

  test("cleared and pending timeouts end with their call", async () => {
    const probe = host.probe("timeouts");
    await probe.abandonTimeouts();
    assert.equal(await probe.wait(20), "done");
    assert.equal(await probe.count(), 0);
  });

  test("a call commits nothing if a helper that it has not awaited would never finish", async () => {
    const probe = host.probe("unawaited");
    await assert.rejects(probe.forgetAwait(), { tag: "trap" });
    assert.equal(await probe.count(), 0);
  });

  test("fields last for one call, and objects share no state", async () => {
    const [ada, bob] = [host.probe("fields-ada"), host.probe("fields-bob")];
    assert.deepEqual([await ada.field(), await ada.field(), await bob.field()], [1, 1, 1]);
    await ada.add(1);
    assert.equal(await bob.count(), 0);
  });

  test("clients reach only @call and @query methods", async () => {
    const probe = host.probe("reach");
    for (const name of ["kick", "scratch", "authorize", "onConnect", "onClose", "erase", "send", "constructor", "__proto__", "hasOwnProperty", ""]) {
      await assert.rejects(probe[name](), { tag: "invalid", message: /Probe has no public method/ }, name);
    }
    await assert.rejects(probe.note("client", "x"), ({ tag }) => ["invalid", "forbidden"].includes(tag));
    await assert.rejects(host.probe("reach", { "shardloom-from": "timer x" }).note("client", "x"));
    await assert.rejects(host.probe("reach", { "shardloom-socket": "connect" })[""](), { tag: "invalid" });
    assert.deepEqual(await probe.notes(), []);
  });

  test("other objects can query only queries", async () => {
    await host.probe("queried").add(4);
    const probe = host.probe("querying");
    assert.equal(await probe.countOf("queried"), 8);
    const [internal, call] = await probe.misuseQuery("queried");
    assert.match(internal, /^the query "note" failed/);
    assert.match(call, /Probe.echo is not a query/);
  });

  test("a query can neither write nor wait", async () => {
    const probe = host.probe("queries");
    await assert.rejects(probe.writesInQuery(), { tag: "trap" });
    await assert.rejects(probe.waitsInQuery(), { tag: "trap" });
    assert.equal(await probe.add(1), 1);
  });

  test("an async query can await promises that need no I/O", async () => {
    const probe = host.probe("async-queries");
    await probe.add(3);
    await assert.rejects(probe.asyncCount("write"), { tag: "trap" });
    await assert.rejects(probe.asyncCount("pause"), { tag: "trap" });
    await assert.rejects(probe.asyncCount("reject"), { tag: "conflict" });
    assert.equal(await probe.asyncCount(), 3);
    assert.equal(await host.probe("async-querying").asyncCountOf("async-queries"), 4);
  });

  test("authorize guards calls, queries, interrupts and sockets", async () => {
    const eve = host.probe("guarded", { "x-name": "eve" });
    for (const method of ["add", "count", "stop"]) await assert.rejects(eve[method](1), { tag: "failed", message: /not authorized to call/ });
    const probe = host.probe("guarded");
    await assert.rejects(probe.forbidden(), { tag: "failed" });
    await assert.rejects(probe.stop("x"), { tag: "invalid" });
    assert.equal(await probe.read("stopped"), undefined);
    await probe.stop(7);
    assert.equal(await probe.read("stopped"), 7);
    await assert.rejects(probe.$connect({ name: "eve" }));
    const [ada, bob] = [await join(probe, "ada"), await join(probe, "bob")];
    await probe.ban("bob");
    assert.equal((await bob.closed()).code, 1008);
    await ada.send("still here");
    assert.equal(await ada.next(), "still here");
  });

  test("`this` and its handles are revoked when the call ends", async () => {
    const objects = [host.probe("leak-ada"), host.probe("leak-bob")];
    for (const object of objects) await join(object, "ada");
    let round = 0;
    // A node may use several instances.
    const errors = await host.until("an instance to be reused", () => objects[round++ % 2].leak());
    assert.equal(errors.length, 7);
    for (const message of errors) assert.match(message, /this Probe was used after its call ended/);
    for (const object of objects) assert.deepEqual([await object.read("stolen"), await object.count()], [undefined, 0]);
  });

  test("a socket gets the result of onConnect, then frames in order and with their type", async () => {
    const probe = host.probe("frames");
    const ada = await join(probe, "ada");
    await probe.say();
    const bob = await probe.$connect({ name: "b ö&b" });
    // `onConnect` runs after the handshake, and a socket gets only the frames that commit after it.
    assert.deepEqual(await nextJson(bob), { count: 1 });
    const utf8 = new Uint8Array([104, 105]);
    for (const data of ["hi", utf8, "", "others", "end"]) await ada.send(data);
    for (const data of ["hi", utf8, "", "others", "end"]) assert.deepEqual(await bob.next(), data);
    // A broadcast includes the sender, unless it is excepted.
    for (const data of ['{"count":1}', "hi", utf8, "", "end"]) assert.deepEqual(await ada.next(), data);
    await bob.send("who");
    assert.deepEqual(await nextJson(bob), ["ada", "b ö&b"]);
  });

  test("onClose follows a committed onConnect exactly once", async () => {
    const probe = host.probe("closes");
    const watcher = await join(probe, "watcher");
    await assert.rejects(async () => (await probe.$connect({ name: "mallory" })).next(), /mallory cannot join/);
    for (const [name, code] of [["kick", 4001], ["reject", 1008], ["trap", 1011]]) {
      const socket = await join(probe, name);
      await socket.send(name).catch(() => {});
      assert.equal((await socket.closed()).code, code, name);
    }
    const ada = await join(probe, "ada");
    await ada.send("one");
    await ada.send("two");
    await ada.close();
    const left = () => Promise.all(["kick", "reject", "trap", "ada"].map((name) => probe.read(`left/${name}`)));
    await host.until("the close hooks", async () => (await left()).every(Boolean));
    assert.deepEqual([await watcher.next(), await watcher.next()], ["one", "two"]);
    await watcher.send("who");
    assert.deepEqual(await nextJson(watcher), ["watcher"]);
    // Each list has one entry: the socket's committed messages.
    assert.deepEqual(await left(), [[1], [0], [0], [2]]);
    assert.deepEqual([await probe.read("left/mallory"), await probe.read("kicked")], [undefined, "kick"]);
    await probe.forget();
    assert.equal((await watcher.closed()).code, 1012);
    assert.equal(await probe.read("left/watcher"), undefined);
  });

  test("a resident object keeps its fields between calls, timers and socket messages", async () => {
    const [ada, bob] = [host.cache("kept-ada"), host.cache("kept-bob")];
    await ada.add(1);
    assert.deepEqual(await bob.add(10), { total: 10, calls: 1 });
    assert.deepEqual(await ada.add(1), { total: 2, calls: 2 });
    assert.deepEqual(await ada.view(), { total: 2, calls: 0, unit: "KG" });
    await ada.plan();
    await host.until("the timer", async () => (await ada.view()).total === 102);
    assert.deepEqual(await ada.add(0), { total: 102, calls: 4 });
    const socket = await ada.$connect({});
    for (const count of [1, 2]) {
      await socket.send("");
      assert.equal(await nextJson(socket), count);
    }
  });

  test("a resident object's memory never shows uncommitted data", async () => {
    const cache = host.cache("dropped");
    await cache.add(1);
    for (const outcome of ["reject", "trap", "discard", "erase"]) {
      await cache.add(50, outcome).catch(() => {});
      assert.deepEqual(await cache.add(0), { total: outcome === "erase" ? 0 : 1, calls: 1 }, outcome);
    }
  });
}
