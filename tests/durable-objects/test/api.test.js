// The documented API, without a library.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { brotliCompressSync, brotliDecompressSync, gunzipSync, gzipSync } from "node:zlib";

import { until } from "../../page/nodes.js";
import { Comparison } from "../comparison.js";

async function join(endpoint, path, options) {
  const peer = await endpoint.connect(`/room/${path}`, options);
  return Object.assign(peer, { welcome: await peer.next() });
}

function ask(peer, message) {
  peer.send(message);
  return peer.next();
}

describe("cloudflare:workers", () => {
  const comparison = new Comparison("api");

  it("has IDs, stubs, RPC, transactions and alarms", () => comparison.check((endpoint) => endpoint.json("/cases")));

  it("answers an uncaught error with 500", () => comparison.check(async (endpoint) => ({ status: (await endpoint.request("/throw")).status })));

  it("returns the redirect of a forwarded request", () => comparison.check(async (endpoint) => ({ status: (await endpoint.request("/redirect?status=302&to=/describe")).status })));

  it("sends bodies that match their content-encoding", () => comparison.check(async (endpoint) => {
    const text = "café ".repeat(20);
    const transcript = {};
    for (const [coding, compress, decompress] of [["gzip", gzipSync, gunzipSync], ["br", brotliCompressSync, brotliDecompressSync]]) {
      for (const [mode, body] of [["automatic", text], ["manual", compress(text)]]) {
        const { headers, bytes } = await endpoint.request(`/encoded/${coding}`, { body, headers: { "accept-encoding": coding, "x-encode": mode } });
        transcript[`${mode} ${coding}`] = `${headers["content-encoding"] ? decompress(bytes) : bytes}`;
      }
    }
    return transcript;
  }));

  it("passes on an object's compressed response", () => comparison.check(async (endpoint) => {
    const { headers, bytes } = await endpoint.request("/gzip?mode=manual", { headers: { "accept-encoding": "gzip" } });
    return { coding: headers["content-encoding"], text: `${gunzipSync(bytes)}` };
  }));

  it("finishes stub calls that the Worker has not awaited", async () => {
    const { endpoint } = comparison.deployment;
    assert.equal((await endpoint.request("/unawaited")).status, 202);
    await until("the second call", async () => (await endpoint.json("/history")).includes("second"));
  });

  it("names each unsupported API", async () => {
    for (const [label, error] of Object.entries(await comparison.deployment.endpoint.json("/unsupported"))) assert.ok(`${error}`.includes(label), `${label}: ${error}`);
  });

  it("gives the object the Worker's version of a handshake", () => comparison.check(async (endpoint) => {
    const headers = { "x-user": "eve", "x-role": "admin", cookie: "a=1", authorization: "Bearer abc" };
    const peer = await join(endpoint, "handshake?listen&protocol=chat&method=a+b%26c", { headers, protocols: ["chat", "other"] });
    return {
      welcome: peer.welcome,
      protocol: peer.socket.protocol,
      types: [await ask(peer, "text"), await ask(peer, Uint8Array.of(1))],
      "rejected handshake": await join(endpoint, "handshake?reject").then(({ welcome }) => welcome, String),
    };
  }));

  it("delivers frames and closes", () => comparison.check(async (endpoint) => {
    const [ada, bob, eve] = [await join(endpoint, "frames?tag=ada"), await join(endpoint, "frames?tag=bob"), await join(endpoint, "frames?tag=eve")];
    const echoes = [await ask(ada, ""), await ask(ada, Uint8Array.of(0, 255)), await ask(ada, "throw"), await ask(ada, "still open")];
    const closedByObject = [await ask(bob, "close"), await ada.nextJson()];
    eve.socket.close(1000);
    return { echoes, closedByObject, closedByClient: await ada.nextJson() };
  }));

  it("keeps hibernating sockets across a failover", async () => {
    const name = await comparison.deployment.remoteName("Room", "failover");
    await comparison.check(async (endpoint, faults) => {
      const peers = [];
      for (const user of ["ada", "bob", "eve", "joe"]) peers.push(await join(endpoint, `${name}?tag=red&tag=${user}`));
      const before = await ask(peers[0], "status");
      await faults.killOwner(`Room/${name}`);
      return { before, pong: await ask(peers[0], "ping"), after: await ask(peers[0], "status") };
    });
  });

  it("closes a socket without hibernation when its instance is lost", async () => {
    const { deployment } = comparison;
    const name = await deployment.remoteName("Room", "listener");
    const peer = await join(deployment.endpoint, `${name}?listen`);
    await deployment.moveShard(`Room/${name}`);
    assert.deepEqual(await ask(peer, "hello"), { code: 1012, reason: "the object has restarted" });
  });
});
