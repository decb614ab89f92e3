// URL lists that span two clusters.

import assert from "node:assert/strict";

import { WebSocket } from "ws";

import { guest, Nodes, until } from "../../../tests/page/nodes.js";
import { Client } from "../client.js";
import { cleanups, events, problem, respond, serve, test } from "./servers.js";

// Clusters of `shardloom dev`, which are the only ones between which a client switches.
const OWN = "00000000aaaaaaaa";
const OTHER = "00000000bbbbbbbb";
const from = (id, step) => ({ ...step, headers: { "shardloom-cluster": id } });
const ok = (id) => from(id, respond(200, "text/plain", id));
// A node sends 421. Some versions of `fetch` repeat the request after that status, which would skip a script's step.
const wrong = (id) => from(id, problem(412, "wrong-cluster"));
const accept = (id) => Object.assign(() => {}, from(id, {}));
const sentIds = ({ requests }) => requests.map(({ headers }) => headers["shardloom-cluster"]);
const mockWarn = (context) => context.mock.method(console, "warn", () => {}).mock;
const STATE = events("event: state\nid: 1\ndata: s\n\n");

test("a URL of another cluster is skipped with one warning", async (context) => {
  const warn = mockWarn(context);
  const busy = problem(503, "overloaded", "no", true);
  const [own, other] = [await serve(ok(OWN), busy, busy, ok(OWN)), await serve(wrong(OTHER))];
  const client = new Client([own.url, other.url]);
  await client.ask("w", "k");
  assert.equal((await client.call("w", "k")).text(), OWN);
  assert.deepEqual(sentIds(other), [OWN, OWN]);
  assert.equal(warn.callCount(), 1);
  assert.ok(warn.calls[0].arguments[0].includes(other.url));
});

test("a mistyped ID is named in errors", async (context) => {
  mockWarn(context);
  const { url } = await serve(wrong(OWN));
  for (const cluster of ["", "production", OWN.slice(8), `${OWN}0`]) {
    assert.throws(() => new Client(url, { cluster }), new RegExp(`not "${cluster}"`));
  }
  let socket;
  const cause = await new Promise((onBreak) => {
    socket = new Client(url, { cluster: OTHER, WebSocket }).connect("w", "k", "", { timeout: 50, onBreak });
  });
  await assert.rejects(socket.send("m"), ({ detail }) => detail.includes(`last error: ${cause.detail}`));
  await socket.close();
});

test("the URLs of other services are left", async () => {
  const dashboard = await serve(problem(401, "unauthenticated"));
  const other = await serve(respond(200, "application/json", "{}"));
  const client = new Client([dashboard.url, other.url, (await serve(ok(OWN))).url], { cluster: OWN });
  await assert.rejects(client.call("w", "k"), { code: "unauthenticated" });
  await assert.rejects(client.call("w", "k"), { code: "bad-answer" });
  assert.equal((await client.call("w", "k")).text(), OWN);
});

test("the majority's ID is adopted unless the ID is fixed", async (context) => {
  mockWarn(context);
  for (const [cluster, expected] of [[undefined, [undefined, OWN, OTHER]], [OWN, [OWN, OWN, OWN]]]) {
    const first = await serve(ok(OWN), wrong(OTHER), ok(expected[2]));
    const client = new Client([first.url, (await serve(wrong(OTHER))).url], { cluster });
    await client.call("w", "k");
    await client.call("w", "k");
    assert.deepEqual(sentIds(first), expected);
  }
});

test("a client never switches from or to a production cluster", async (context) => {
  mockWarn(context);
  const [first, second] = ["a".repeat(16), "b".repeat(16)];
  for (const [own, other] of [[first, second], [first, OTHER], [OWN, second]]) {
    const server = await serve(ok(own), wrong(other));
    const client = new Client(server.url, { triesMax: 2 });
    await client.call("w", "k");
    await assert.rejects(client.call("w", "k"), { code: "wrong-cluster", executed: "no" });
    assert.deepEqual(sentIds(server), [undefined, own, own]);
  }
});

test("a call in doubt keeps its cluster", async (context) => {
  mockWarn(context);
  const server = await serve(ok(OWN), problem(502, "owner-lost", "unknown"), wrong(OTHER), wrong(OTHER), ok(OTHER));
  const client = new Client(server.url, { triesMax: 3 });
  await client.call("w", "k");
  await assert.rejects(client.object("w", "k").add(), { name: "InDoubt", code: "wrong-cluster" });
  await client.call("w", "k");
  assert.deepEqual(sentIds(server), [undefined, OWN, OWN, OWN, OTHER]);
});

test("feeds and sockets skip another cluster", async (context) => {
  mockWarn(context);
  for (const [open, step] of [["follow", STATE], ["connect", accept(OWN)]]) {
    const [other, own] = [await serve(wrong(OTHER)), await serve(step)];
    const updates = new Client([other.url, own.url], { cluster: OWN, WebSocket })[open]("w", "k");
    await updates.next();
    await updates.close();
    assert.deepEqual([other, own].flatMap(sentIds), [OWN, OWN]);
  }
});

test("a reply or refusal of another cluster is discarded", async (context) => {
  mockWarn(context);
  for (const step of [ok(OTHER), ...[400, 404, 409, 422].map((status) => from(OTHER, problem(status, "failed")))]) {
    const urls = [(await serve(step)).url, (await serve(ok(OWN))).url];
    const client = () => new Client(urls, { cluster: ` ${OWN.toUpperCase()}\r\n` });
    await assert.rejects(client().call("w", "k"), { name: "InDoubt", code: "wrong-cluster" });
    assert.equal((await client().call("w", "k", "", "", { idempotencyKey: "i" })).text(), OWN);
    assert.equal((await client().ask("w", "k")).text(), OWN);
  }
});

test("feeds and sockets leave another cluster that accepted them", async (context) => {
  mockWarn(context);
  for (const [open, step] of [["follow", (id) => from(id, STATE)], ["connect", accept]]) {
    const [other, own] = [await serve(step(OTHER)), await serve(step(OWN))];
    const updates = new Client([other.url, own.url], { cluster: OWN, WebSocket })[open]("w", "k");
    await updates.next();
    await updates.close();
    assert.equal(own.requests.length, 1);
  }
});

test("feeds and sockets skip a minority of other servers", async () => {
  const pages = [200, 302, 403, 404, 500].map((status) => respond(status, "text/html", "<p>"));
  const acceptWithoutHeaders = () => {};
  for (const [open, step, others] of [["follow", STATE, pages], ["connect", accept(OWN), [...pages, acceptWithoutHeaders]]]) {
    const subscribe = (...servers) => new Client(servers.map(({ url }) => url), { cluster: OWN, WebSocket })[open]("w", "k");
    for (const other of others) {
      const own = await serve(step);
      const updates = subscribe(await serve(other), own);
      await updates.next();
      await updates.close();
      assert.equal(own.requests.length, 1);
    }
    await assert.rejects(subscribe(await serve(pages[3]), await serve(pages[3])).next(), { code: "bad-answer" });
  }
});

test("a learned ID allows a handshake without headers", async () => {
  const client = new Client((await serve(ok(OWN), () => {})).url, { WebSocket });
  await client.call("w", "k");
  const socket = client.connect("w", "k", "", { onBreak: assert.fail });
  assert.equal((await socket.next()).value.kind, "open");
  await socket.close();
});

test("a final error sets the ID", async () => {
  const server = await serve(from(OWN, problem(404, "unknown-workload")), ok(OWN));
  const client = new Client(server.url);
  await assert.rejects(client.call("w", "k"), ({ detail }) => detail.includes(server.url));
  await client.call("w", "k");
  assert.deepEqual(sentIds(server), [undefined, OWN]);
});

test("a proxy's retry-after does not delay the other URLs", async () => {
  const proxy = await serve({ ...respond(503, "text/plain", ""), headers: { "retry-after": "90" } });
  const client = new Client([proxy.url, (await serve(ok(OWN))).url]);
  assert.equal((await client.ask("w", "k", "", { timeout: 100_000 })).tries, 2);
});

test("a page omits the ID where a workload handles CORS", async () => {
  globalThis.location = { origin: "http://localhost:5173" };
  cleanups.push(() => delete globalThis.location);
  const server = await serve(STATE);
  const client = new Client(server.url, { cluster: OWN });
  for (const feed of [client.follow("w", "k"), client.followPath("w"), client.followGateway("/feed")]) {
    await feed.next();
    feed.close();
  }
  assert.deepEqual(sentIds(server), [OWN, undefined, undefined]);
});

test("a failover does not write to another real cluster", async (context) => {
  mockWarn(context);
  const nodes = await Nodes.start(1);
  cleanups.push(() => nodes.end());
  nodes.begin(1, ["--bootstrap", "--shards", "4"]);
  await nodes.command("deploy", guest("word-count"), "--name", "words");
  await until("the other cluster", async () => (await fetch(nodes.url(1, "/readyz"))).ok);
  const [own, other] = [nodes.url(0), nodes.url(1)];
  const { cluster_id: cluster } = await nodes.ask("GET", "/v1/status");
  assert.equal((await new Client([other, own], { cluster }).call("words", "k", "add")).tries, 2);

  await nodes.command("deploy", guest("live"), "--name", "live", "--state-scope", "object");
  const connect = (urls, id, onBreak) => new Client(urls, { cluster: id }).connect("live", "k", "talk", { onBreak });
  const socket = connect([other, own], cluster);
  assert.equal((await socket.next()).value.kind, "open");
  await socket.close();
  const mistyped = connect([own], OTHER, assert.fail);
  await assert.rejects(mistyped.next(), { code: "wrong-cluster" });

  const client = new Client([own, other], { triesMax: 2 });
  await client.call("words", "k", "add");
  const rejected = new Client([own, other], { triesMax: 2 });
  await assert.rejects(rejected.call("missing", "k"), { code: "unknown-workload" });
  await nodes.kill(0);
  for (const caller of [client, rejected]) {
    await assert.rejects(caller.call("words", "k", "add", "", { idempotencyKey: "i" }), { code: "wrong-cluster" });
  }
});
