// Node lists, hung nodes and the number of attempts, against scripted servers.

import assert from "node:assert/strict";

import { until } from "../../../tests/page/nodes.js";
import { Client, Unavailable } from "../client.js";
import { closedPort, listen, problem, respond, serve, test } from "./servers.js";

const OK = respond(200, "text/plain", "ok");
const hung = () => listen(() => {});

function clientOf(servers, options) {
  const urls = servers.map(({ url }) => url);
  return new Client(urls, options);
}

test("a query leaves a hung node", async () => {
  const client = clientOf([await hung(), await serve(OK)]);
  assert.equal((await client.ask("w", "k")).tries, 2);
});

test("an idempotent call leaves a hung node in every round", async () => {
  const client = clientOf([await hung(), await serve(problem(503, "overloaded", "no", true), OK)]);
  assert.equal((await client.call("w", "k", "", "", { idempotencyKey: "i" })).tries, 4);
});

test("a call waits if it cannot be retried elsewhere", async () => {
  const node = await hung();
  const dead = await closedPort();
  const plain = clientOf([node, dead]).call("w", "k", "", "", { timeout: 3000 });
  const idempotent = clientOf([dead, node]).call("w", "k", "", "", { timeout: 3000, idempotencyKey: "i" });
  await Promise.all([
    assert.rejects(plain, { tries: 1, message: /timeout/ }),
    assert.rejects(idempotent, { tries: 2, message: /timeout/ }),
  ]);
});

test("duplicate URLs count once", async () => {
  const live = await serve(OK);
  const { url } = await closedPort();
  const client = new Client([url, `${url}/`, ` ${url} `, live.url]);
  assert.equal((await client.call("w", "k")).tries, 2);
});

test("every URL gets an attempt by default", async () => {
  const live = await serve(OK);
  const dead = await Promise.all(Array.from({ length: 12 }, closedPort));
  assert.equal((await clientOf([...dead, live]).call("w", "k")).text(), "ok");
  await assert.rejects(clientOf([...dead, live], { triesMax: 8 }).call("w", "k"), Unavailable);
});

test("a discarded reply is not requested again", async () => {
  for (const [detail, tries] of [
    ["this call was already executed, but its reply is no longer stored: it was too large", 1],
    ["the call was executed, but its reply is lost: it was too large to store", 1],
    ["the call was executed, but this node cannot buffer its reply", 2],
  ]) {
    const body = JSON.stringify({ code: "owner-lost", executed: "unknown", retryable: false, detail });
    const server = await serve(respond(502, "application/problem+json", body));
    await assert.rejects(clientOf([server], { triesMax: 2 }).object("w", "k").add(), { name: "InDoubt", tries });
  }
});

test("the next call avoids a node that did not respond", async () => {
  const client = clientOf([await hung(), await serve(OK)]);
  await assert.rejects(client.call("w", "k", "", "", { timeout: 200 }), { name: "InDoubt" });
  assert.equal((await client.call("w", "k")).tries, 1);
});

test("a value without text never becomes an idempotency key", async () => {
  const keys = [];
  const server = await listen((request) => {
    keys.push(request.headers["idempotency-key"]);
    request.destroy();
  });
  const call = (idempotencyKey) => clientOf([server]).call("w", "k", "", "", { idempotencyKey });
  await assert.rejects(call(null), { name: "InDoubt", tries: 1 });
  for (const key of [{ id: 1 }, Promise.resolve("a"), NaN, true]) await assert.rejects(call(key), /idempotencyKey must be a string/);
  for (const headers of [{ "Idempotency-Key": null }, [["idempotency-key", undefined]]]) {
    await assert.rejects(clientOf([server]).call("w", "k", "", "", { headers }), /must be a string/);
  }
  assert.deepEqual(keys, [undefined]);
});

test("a key without text is rejected", async () => {
  const server = await serve(OK);
  for (const key of [undefined, null, NaN]) await assert.rejects(clientOf([server]).call("w", key), /the key must be a string/);
  await assert.rejects(clientOf([server]).object("w", NaN).add(), /the key must be a string/);
  assert.deepEqual(server.requests, []);
});

test("false is no idempotency key", async () => {
  const server = await serve(respond(200, "application/json", "1"));
  await clientOf([server]).call("w", "k", "", "", { idempotencyKey: false });
  await clientOf([server]).object("w", "k").add.with({ idempotencyKey: false })();
  assert.deepEqual(server.requests.map(({ headers }) => headers["idempotency-key"]?.length), [undefined, 32]);
});

test("unusable arguments cause no attempt", async () => {
  const server = await serve(OK);
  const client = clientOf([server, await closedPort()]);
  await assert.rejects(client.call("w", { id: 1 }), /key must be a string/);
  for (const body of [new Blob(["a"]).stream(), ["a"].values()]) await assert.rejects(client.call("w", "k", "", body), TypeError);
  for (const timeout of [0, -1]) await assert.rejects(client.call("w", "k", "", "", { timeout }), { name: "Unavailable", tries: 0 });
  assert.equal((await client.call("w", { toString: () => "k" })).tries, 1);
  assert.equal(server.requests.length, 1);
});

test("a web page is a bad answer, and the next call avoids it", async () => {
  const node = await serve({ ...respond(200, "text/html", "<html>"), headers: { "shardloom-node": "n" } });
  for (const [status, type] of [[200, "text/html; charset=utf-8"], [404, "text/html"], [502, "text/html"]]) {
    const client = clientOf([await serve(respond(status, type, "<html>")), node]);
    await assert.rejects(client.call("w", "k"), { name: "InDoubt", code: "bad-answer" });
    assert.equal((await client.call("w", "k")).node, "n");
  }
  assert.equal((await clientOf([await serve(respond(200, "text/html", "ok"))]).call("w", "k")).text(), "ok");
});

test("calls leave a hung node after an abort", async () => {
  const servers = [await hung(), await serve(OK)];
  const client = clientOf(servers);
  await assert.rejects(client.call("w", "k", "", "", { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
  assert.equal((await client.call("w", "k")).tries, 1);

  const impatient = clientOf(servers);
  await until("a reply", () => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(), 200);
    return impatient.call("w", "k", "", "", { signal: controller.signal });
  });
});

test("a 401 names the URL", async () => {
  const { url } = await serve(problem(401, "unauthenticated"));
  await assert.rejects(new Client(url).call("w", "k"), { detail: `${url}: why` });
});

test("an object reports its generated key, and rejects a key header", async () => {
  const server = await serve(problem(502, "owner-lost", "unknown"));
  const object = clientOf([server], { triesMax: 1 }).object("w", "k");
  await assert.rejects(object.add(), (error) => error.idempotencyKey === server.requests[0].headers["idempotency-key"]);
  await assert.rejects(object.add.with({ headers: { "Idempotency-Key": "h" } })(), /sets the header idempotency-key itself/);
  assert.equal(server.requests.length, 1);
});

test("a failed TLS handshake is not in doubt", async () => {
  const { url } = await serve(OK);
  assert.equal((await new Client([url.replace("http", "https"), url]).call("w", "k")).tries, 2);
});
