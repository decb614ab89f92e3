// TypeScript classes on a node: the scenarios of the handler tests, and those that need real concurrency or limits.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";

import { ClusterPin } from "../../../sdk/client-javascript/cluster-pin.js";
import { diagnoseHandshake } from "../../../sdk/client-javascript/socket-connection.js";
import { classScenarios } from "../../../sdk/javascript/test/classes/scenarios.js";
import { until } from "../../page/nodes.js";
import { remoteObject } from "../class-client.js";
import { startMock } from "../mocks/server.js";
import { SDK, TestNode } from "../node.js";

let node, mock, component;
/** The mock's open responses, by path. */
const held = new Map();

before(async () => {
  node = await TestNode.start();
  mock = await startMock(({ path }, response) => held.set(path, [...(held.get(path) ?? []), response]));
  component = await node.deploy("probe", `${SDK}/test/classes/probe.ts`, ...mock.grant);
  await node.deploy("cache", `${SDK}/test/classes/cache.ts`, "--config", "UNIT=kg");
}, { timeout: 600_000 });
after(async () => {
  mock?.stop();
  await node?.stop();
});

const object = (workload) => (key, headers) => remoteObject(node.url(`/v1/call/${workload}/${key}`), headers);
const [probe, cache] = [object("probe"), object("cache")];
const nextRequest = (path) => until(`a request for ${path}`, () => held.get(path)?.shift());

classScenarios({ probe, cache, until });

test("while a call awaits, queries see the earlier state, and calls and messages wait", async () => {
  const ada = probe("awaiting");
  await ada.add(5);
  const slow = ada.slowIncrement(`${mock.url}/awaiting`);
  const response = await nextRequest("/awaiting");
  const queued = ada.add(10);
  assert.ok((await fetch(node.url("/v1/send/probe/awaiting?method=add"), { method: "POST", body: "[100]" })).ok);
  assert.equal(await ada.count(), 5);
  response.end();
  assert.deepEqual(await slow, [6, false]);
  await queued;
  await until("the message", async () => (await ada.count()) === 116);
});

test("the declared deadline limits computing, but not waiting", async () => {
  const ada = probe("deadline");
  await assert.rejects(ada.spin(), { tag: "timeout", message: /guest-timeout/ });
  assert.equal(await ada.wait(2000), "done");
  assert.equal(await ada.count(), 0);
});

test("an interrupt aborts a waiting call, which is retried, but only if it is authorized and valid", async () => {
  const ada = probe("interrupted");
  const slow = ada.slowIncrement(`${mock.url}/interrupted`);
  const first = await nextRequest("/interrupted");
  await assert.rejects(probe("interrupted", { "x-name": "eve" }).stop(1), { tag: "failed" });
  await assert.rejects(ada.stop("x"), { tag: "invalid" });
  assert.equal(first.closed, false);
  await ada.stop(1);
  (await nextRequest("/interrupted")).end();
  assert.deepEqual(await slow, [1, true]);
});

for (const via of ["timer", "message"]) {
  test(`a Failure makes a ${via} a dead letter, and another error is retried`, async () => {
    const [rejected, retried] = [probe(`rejected-${via}`), probe(`retried-${via}`)];
    await rejected.schedule(via, "reject");
    await retried.schedule(via, "trap", `${mock.url}/${via}`);
    (await nextRequest(`/${via}`)).writeHead(503).end();
    (await nextRequest(`/${via}`)).end();
    await until("the retry", async () => (await retried.count()) === 99);
    const deadLetters = () => node.cluster.command(`${via}s`, "probe", "--dead-letters");
    await until("the dead letter", async () => (await deadLetters()).includes(`rejected-${via}`));
    assert.doesNotMatch(await deadLetters(), /retried/);
    assert.equal(await rejected.count(), 0);
  });
}

test("a client's message is authorized, and cannot reach an internal method", async () => {
  const send = (method, body) => fetch(node.url(`/v1/send/probe/sent?method=${method}`), { method: "POST", body });
  assert.equal((await send("note", '["client", "x"]')).status, 403);
  const reply = await send("forbidden", "");
  assert.deepEqual([reply.status, (await reply.json()).reason], [422, "denied"]);
});

test("a GET cannot run a method that may await", async () => {
  const response = await fetch(node.url("/v1/call/probe/get?method=wait"));
  assert.equal(response.status, 400);
  assert.match(await response.text(), /Probe.wait is not a query: call it with POST/);
});

test("a deploy through the HTTP API has the settings of the class", async () => {
  const bytes = readFileSync(component.path);
  await node.cluster.ask("PUT", "/v1/workloads/bare", { component: createHash("sha256").update(bytes).digest("hex") });
  const bare = object("bare");
  await until("the deploy", async () => (await bare("ready").count()) === 0);
  // With more keys than shards, some keys share a shard.
  for (let key = 0; key < 70; key++) assert.equal(await bare(key).add(1), 1);
  await assert.rejects(bare("ada").note("client", "x"), { tag: "forbidden" });
});

test("a subscriber passes arguments in the URL, and gets committed events but no frames", async () => {
  const ada = probe("subscribed");
  await ada.add(2);
  const response = await fetch(node.url("/v1/call/probe/subscribed?method=count&args=%5B10%5D"), { headers: { accept: "text/event-stream" }, signal: AbortSignal.timeout(30_000) });
  await assert.rejects(ada.everything("reject"));
  await ada.say();
  await ada.add(4);
  let text = "";
  for await (const chunk of response.body.pipeThrough(new TextDecoderStream())) if ((text += chunk).includes("data: 7\n")) break;
  assert.deepEqual(text.match(/^(event|data): .*/gm), ["event: state", "data: 20", "event: changed", "data: 3", "event: changed", "data: 7"]);
});

test("a browser's client learns why its handshake failed", async () => {
  const pin = new ClusterPin(1);
  const diagnose = (name) => diagnoseHandshake({ url: node.url(`/v1/call/probe/diagnosed?name=${name}`), silence: 30_000, pin }, new AbortController().signal);
  const { failure, isPermanent } = await diagnose("eve");
  assert.deepEqual([failure.code, failure.detail, isPermanent], ["failed", "not authorized to connect", true]);
  // If the class would accept the socket, the failure was temporary.
  assert.equal(await diagnose("ada"), undefined);
});

test("during broadcasts, a new socket gets each one exactly once, and a rejected socket gets none", async () => {
  const room = probe("busy");
  let isTalking = true;
  const talkers = Array.from({ length: 3 }, async () => {
    while (isTalking) await room.say();
  });
  try {
    for (let round = 0; round < 10; round++) {
      const [ada, mallory] = await Promise.all([room.$connect({ name: "ada" }), room.$connect({ name: "mallory" })]);
      await assert.rejects(mallory.next(), /1008.*mallory cannot join/);
      const { count } = JSON.parse(await ada.next());
      for (let step = 1; step <= 5; step++) assert.deepEqual(JSON.parse(await ada.next()), { count: count + step });
      await ada.close();
    }
  } finally {
    isTalking = false;
    await Promise.all(talkers);
  }
});

test("resident objects do not share module variables", async () => {
  for (const key of ["own-ada", "own-bob"]) await cache(key).add(1);
  assert.deepEqual(await cache("own-ada").keysSeen(), ["own-ada"]);
});
