// A Hono gateway, its typed client and its forwards on a real node.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, it } from "node:test";

import { WebSocket } from "ws";

import { Client } from "../../../sdk/client-javascript/client.js";
import { guest, PATIENT_DEPLOYS, until } from "../../page/nodes.js";
import { TestNode } from "../node.js";

const KEYS = ["..", ".", "../x", "a?b", "a/b#c", "%2e%2e", "é +"];
const caller = "gateway:front/Zoë";

describe("a Hono gateway", { timeout: 600_000 }, () => {
  let node, token, client;
  const post = (path, body, headers = {}) => fetch(node.url(`/w/front${path}`), { method: "POST", body, headers: { authorization: `Bearer ${token}`, ...headers } });
  const add = async (key, headers) => (await post("/add", key, headers)).json();

  before(async () => {
    const secret = randomUUID();
    node = await TestNode.start(1, PATIENT_DEPLOYS);
    await node.deploy("target", "handlers/gateway-target.ts", "--callers", "token");
    await node.deploy("front", "handlers/gateway.ts", "--key-from", "none", "--grant", "invoke:target", "--config", `SECRET=${secret}`);
    token = await (await post("/token", "", { authorization: `Basic ${btoa(`zoe:${secret}`)}` })).text();
    client = new Client(node.url(""), { token, WebSocket });
  });
  after(() => node?.stop());

  it("runs the middleware", async () => {
    const response = await fetch(node.url("/w/front/anonymous"));
    assert.deepEqual(await response.json(), { key: "a" });
    for (const name of ["etag", "x-request-id", "x-frame-options", "access-control-allow-origin"]) assert.ok(response.headers.has(name), name);
    assert.equal((await post("/add", "a", { authorization: "Bearer forged" })).status, 401);
    assert.equal((await post("/add", "a".repeat(1001))).status, 413);
    await until("the logger's line", async () => (await node.cluster.command("logs", "front")).includes("--> GET /anonymous"));
  });

  it("calls any key with its subject", async () => {
    for (const key of KEYS) assert.deepEqual(await add(key), { count: 1, key, caller });
  });

  it("shares its class with a Rust gateway that has no SDK", async () => {
    await node.cluster.command("deploy", guest("gateway"), "--name", "rust", "--key-from", "none", "--grant", "invoke:target");
    const call = async (method) => (await fetch(node.url(`/w/rust/v1/call/target/shared?method=${method}`), { method: "POST", headers: { "x-user": "ada" } })).json();
    assert.deepEqual(await call("identify"), { key: "shared", caller: "gateway:rust/ada" });
    assert.equal(await call("add"), 1);
    assert.equal((await add("shared")).count, 2);
  });

  it("commits a repeated request once", async () => {
    for (let attempt = 0; attempt < 2; attempt++) assert.equal((await add("once", { "idempotency-key": "1" })).count, 1);
  });

  it("stops waiting for a call at its signal or timeout", async () => {
    const [[abortName], [, lateCode]] = await (await fetch(node.url("/w/front/abandon"))).json();
    assert.deepEqual([abortName, lateCode], ["TimeoutError", "deadline-exceeded"]);
  });

  it("forwards a socket to any key, without the client's parameters", async (t) => {
    for (const key of KEYS) {
      const socket = client.connectGateway("/w/front/socket", { params: { key, role: "admin" } });
      t.after(() => socket.close());
      await socket.next();
      assert.deepEqual(JSON.parse((await socket.next()).value.data), { key, caller, params: {} });
    }
  });

  it("forwards a feed, which resumes", async (t) => {
    const feed = client.followGateway("/w/front/feed");
    t.after(() => feed.close());
    assert.equal((await feed.next()).value.data, '"a b"');
    await add("feed");
    assert.equal((await feed.next()).value.data, "1");
    feed.close();
    await add("feed");
    const resumed = client.followGateway("/w/front/feed", { after: feed.lastId });
    t.after(() => resumed.close());
    assert.equal((await resumed.next()).value.data, "2");
  });
});
