// Tests the JavaScript client against a cluster. `sockets.rs` runs it, and kills the first node after "ready".
// It uses the global WebSocket if there is one, and otherwise the package `ws`.

import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { createRequire } from "node:module";

import { Client } from "../../../../../sdk/client-javascript/client.js";

const requireFromClient = createRequire(new URL("../../../../../sdk/client-javascript/", import.meta.url));
const WebSocket = globalThis.WebSocket ?? requireFromClient("ws").WebSocket;
const servers = process.env.SHARDLOOM_SERVER.split(",");
const key = randomUUID();

async function createToken(seconds) {
  const response = await fetch(`${servers[0]}/v1/admin/access`, {
    method: "POST",
    headers: { authorization: `Bearer ${process.env.SHARDLOOM_TOKEN}`, "content-type": "application/json" },
    body: JSON.stringify({ name: `t-${randomUUID()}`, role: "caller", expires_in_s: seconds }),
  });
  const body = await response.json();
  assert.ok(response.ok, body.detail);
  return body.token;
}

const next = async (source) => (await source.next()).value;

async function nextMessage(socket) {
  for (let update; ; assert.equal(update.kind, "open")) {
    if ((update = await next(socket)).kind === "message") return update.data;
  }
}

const lastingToken = await createToken(3600);
const newClient = (token = lastingToken) => new Client(servers, { token, WebSocket });

// An expired token closes the socket, which reconnects with a fresh one.
{
  let hasOpened = false;
  const socket = newClient(() => (hasOpened ? lastingToken : createToken(4))).connect("live", key, "echo");
  assert.equal((await next(socket)).kind, "open");
  hasOpened = true;
  assert.equal((await next(socket)).code, 3000);
  assert.deepEqual(await next(socket), { kind: "open", connection: 2 });
  await socket.close();
}

// Calls, feeds and WebSockets retry once with a fresh token.
{
  let count = 0;
  const client = newClient(() => (count++ % 2 ? lastingToken : "stale"));
  assert.equal((await client.call("live", key, "get")).tries, 2);
  const params = { name: "a b" };
  const feed = client.follow("live", key, "params", { params });
  assert.equal((await next(feed)).data, "name=a%20b");
  const socket = client.connect("live", key, "params", { params });
  assert.equal(await nextMessage(socket), "name=a%20b");
  feed.close();
  await socket.close();
}

// Messages and events keep their type and content.
{
  const [client, large] = [newClient(), new Uint8Array(randomBytes(3 << 20))];
  const socket = client.connect("live", key, "echo", { timeout: 60_000 });
  const messages = [large, "é".repeat(1 << 20), Uint8Array.of(104, 105), "", new Uint8Array()];
  for (const message of messages) await socket.send(message);
  for (const message of messages) assert.deepEqual(await nextMessage(socket), message);
  const feed = client.follow("live", key, "view");
  await feed.next();
  await client.call("live", key, "publish-binary", Buffer.concat([Buffer.from("blob "), large]), { timeout: 60_000 });
  assert.deepEqual([(await next(feed)).data, await nextMessage(socket)], [large, large]);
  feed.close();
  await socket.send(new Uint8Array(5 << 20));
  assert.equal((await next(socket)).code, 1009);
  await assert.rejects(socket.next(), { name: "BadCall", code: "too-large" });
}

// HTTP components, and rejected handshakes.
{
  const [client, params] = [newClient(), { key }];
  const feed = client.followPath("web", "/feed", { params });
  assert.equal((await next(feed)).data, `/feed?key=${key} `);
  feed.close();
  const socket = client.connectPath("web", "/feed", { params });
  await socket.send("hello");
  assert.deepEqual([await nextMessage(socket), await nextMessage(socket)], [`/feed?key=${key} `, `/feed?key=${key} hello`]);
  await socket.close();
  await assert.rejects(client.connect("live", key, "missing").next(), { name: "Invalid", status: 400 });
  await assert.rejects(newClient("stale").connect("live", key, "echo").next(), { code: "unauthenticated" });
}

// After its node is killed, a socket gets the state from another node, and does not resend its message.
{
  const socket = newClient().connect("live", key, "talk");
  assert.equal(await nextMessage(socket), "0");
  await socket.send("");
  assert.deepEqual([await nextMessage(socket), await nextMessage(socket)], ["1", "1"]);
  console.log("ready");
  const { kind, code, sent } = await next(socket);
  assert.deepEqual([kind, code, sent], ["close", 1006, 1]);
  assert.equal(await nextMessage(socket), "1");
  assert.equal(await socket.send(""), 2);
  assert.deepEqual([await nextMessage(socket), await nextMessage(socket)], ["2", "2"]);
  await socket.close();
}
