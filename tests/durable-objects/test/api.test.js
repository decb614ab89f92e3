// The documented API, without a library.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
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

  it("has Cloudflare's streams, hashes and RPC classes", () => comparison.check((endpoint) => endpoint.json("/web")));

  it("reads rows on demand", () => comparison.check((endpoint) => endpoint.json("/cursors")));

  it("sends the length of a FixedLengthStream", () => comparison.check(async (endpoint) => {
    const { headers, text } = await endpoint.request("/fixed/4", { body: "four" });
    return { length: headers["content-length"], text };
  }));

  it("resets an object that aborts", () => comparison.check((endpoint) => endpoint.json("/abort")));

  it("aborts after its response", () => comparison.check(async (endpoint) => {
    await comparison.deleteAndAbort(endpoint, "/aborter/later");
    await until("a new instance", async () => (await endpoint.json("/aborter/later")).calls === 0);
    return endpoint.json("/aborter/later");
  }));

  it("closes the sockets of an object that aborts", () => comparison.check(async (endpoint) => {
    const peers = [];
    for (const search of ["", "", "?listen"]) {
      peers.push(await endpoint.connect(`/aborter/sockets${search}`));
      await peers.at(-1).next();
    }
    peers[0].send("abort");
    const closes = await Promise.all(peers.map((peer) => peer.next()));
    const welcome = await (await endpoint.connect("/aborter/sockets")).next();
    return { "closes after abort": closes.map(({ code }) => code), welcome, status: await endpoint.json("/aborter/sockets") };
  }));

  it("cancels an endless stream, and keeps the instance", async () => {
    for (const [kind, cancelled] of [["silent", 0], ["interval", 1], ["rpc", 2]]) {
      const { failure, history } = await comparison.deployment.endpoint.json(`/stream/${kind}`);
      assert.match(failure, /does not support streaming responses from an object/);
      assert.equal(history.filter((event) => event === "cancelled").length, cancelled);
    }
  });

  it("streams the Worker's own events", () => comparison.check(async (endpoint) => {
    const [response] = await once(get(`http://${endpoint.address}/own-events`, { headers: { host: endpoint.host } }), "response");
    const events = [];
    for await (const chunk of response) {
      events.push(`${chunk}`);
      await endpoint.request("/seen");
    }
    return { events };
  }));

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

  it("opens a socket only once its object has it", () => comparison.check(async (endpoint) => {
    const searches = [0, 1, 5, 40, 300].flatMap((delay) => [`delay=${delay}`, `delay=${delay}&listen`]);
    const margins = await Promise.all(searches.map(async (search, index) => {
      const peer = await endpoint.connect(`/room/opening-${index % 3}?${search}`);
      const openedAt = Date.now();
      await peer.next();
      return openedAt - (await peer.nextJson());
    }));
    return { "opened too early": searches.filter((_, index) => !(margins[index] >= 0)) };
  }));

  it("relays a Blob as its bytes", () => comparison.check(async (endpoint) => ({ echo: await ask(await join(endpoint, "blob?listen&echo"), Uint8Array.of(1, 255)) })));

  it("delivers frames and closes", () => comparison.check(async (endpoint) => {
    const [ada, bob, eve] = [await join(endpoint, "frames?tag=ada"), await join(endpoint, "frames?tag=bob"), await join(endpoint, "frames?tag=eve")];
    const echoes = [await ask(ada, ""), await ask(ada, Uint8Array.of(0, 255)), await ask(ada, "throw"), await ask(ada, "still open")];
    const closedByObject = [await ask(bob, "close"), await ada.nextJson()];
    eve.socket.close(1000);
    return { echoes, closedByObject, closedByClient: await ada.nextJson() };
  }));

  it("tells a close handler how its socket has ended", () => comparison.check(async (endpoint) => {
    const witness = await join(endpoint, "closes?tag=witness");
    const endings = {
      "with a reason": (socket) => socket.close(4001, "adiós, 100%"),
      "without a code": (socket) => socket.close(),
      dropped: (socket) => socket.terminate(),
    };
    const transcript = {};
    for (const [label, end] of Object.entries(endings)) {
      end((await join(endpoint, "closes?tag=guest")).socket);
      const { code, reason, wasClean } = await witness.nextJson();
      transcript[label] = { code, reason, wasClean };
    }
    return transcript;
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
