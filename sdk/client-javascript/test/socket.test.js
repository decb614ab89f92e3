// WebSockets, with the `ws` package and with the standard API.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { getEventListeners, once } from "node:events";
import { promisify } from "node:util";

import { WebSocket as Ws } from "ws";

import { Client } from "../client.js";
import { cleanups, closedPort, countingToken, problem, serve, take, test } from "./servers.js";

const MEGABYTE = new Uint8Array(1 << 20);
const echo = (peer) => peer.on("message", (data, binary) => peer.send(data, { binary }));
const greet = (peer) => peer.send("state");
const closeWith = (code, reason) => (peer) => peer.close(code, reason);
const breakOnMessage = (peer) => peer.once("message", () => peer.terminate());
const kinds = (updates) => updates.map(({ kind }) => kind);

function connectWith(WebSocket, servers, { token, ...options } = {}) {
  const client = new Client(servers.map(({ url }) => url), { token, WebSocket });
  const socket = client.connect("w", "k", "talk", options);
  cleanups.push(() => socket.close());
  return socket;
}

/** Returns a script step that passes the accepted WebSocket to `step`, and a promise of that WebSocket. */
function observed(step) {
  let resolve;
  const peer = new Promise((done) => (resolve = done));
  return [(accepted) => resolve(step(accepted) ?? accepted), peer];
}

for (const [name, WebSocket] of [["ws", Ws], ["standard", undefined]]) {
  const connect = (servers, options) => connectWith(WebSocket, servers, options);

  test(`${name}: messages keep their type, content and order`, async () => {
    const server = await serve(echo);
    const socket = connect([await closedPort(), server], { params: { name: "a b" }, token: "t" });
    const [large, reused] = [new Uint8Array(randomBytes(4 << 20)), Buffer.from("-abc")];
    const sends = ["", "é".repeat(1 << 20), large, reused.subarray(1), new ArrayBuffer(0)].map((data) => socket.send(data));
    reused.fill(0);
    const [open, ...messages] = await take(socket, 6);
    assert.deepEqual([open, await Promise.all(sends)], [{ kind: "open", connection: 1 }, [1, 1, 1, 1, 1]]);
    const expected = ["", "é".repeat(1 << 20), large, Uint8Array.of(97, 98, 99), new Uint8Array()];
    assert.deepEqual(messages.map(({ data }) => data), expected);
    assert.deepEqual([server.requests[0].url, server.tokens()], ["/v1/call/w/k?method=talk&name=a%20b", ["t"]]);
    await assert.rejects(socket.send({}), TypeError);
  });

  test(`${name}: a broken connection reports its messages, and does not resend them`, async () => {
    const socket = connect([await serve(breakOnMessage), await serve(echo)]);
    assert.equal(await socket.send("lost"), 1);
    const [, close] = await take(socket, 2);
    assert.deepEqual([close.kind, close.connection, close.code, close.sent], ["close", 1, 1006, 1]);
    assert.equal(await socket.send("next"), 2);
    const expected = [{ kind: "open", connection: 2 }, { kind: "message", connection: 2, data: "next" }];
    assert.deepEqual(await take(socket, 2), expected);
    await socket.close();
  });

  test(`${name}: reconnects after temporary closes and rejections`, async () => {
    const badDeploy = [problem(500, "guest-trap", "rolled-back"), problem(400, "bad-request")];
    for (const script of [
      [problem(503, "overloaded", "no", true), closeWith(1001), closeWith(1012)],
      [closeWith(1011), ...badDeploy],
    ]) {
      const breaks = [];
      const socket = connect([await serve(...script, greet)], { onBreak: (error) => breaks.push(error) });
      for await (const { kind } of socket) if (kind === "message") break;
      assert.equal(breaks.length, 3);
    }
  });

  test(`${name}: permanent close codes end the socket`, async () => {
    for (const [closeCode, name, code] of [
      [1002, "BadCall", "bad-request"],
      [1007, "BadCall", "bad-request"],
      [1008, "Failed", "rejected"],
      [1009, "BadCall", "too-large"],
      [3000, "BadCall", "unauthenticated"],
    ]) {
      const socket = connect([await serve(closeWith(closeCode, "why"), greet)], { token: "fixed" });
      assert.deepEqual(kinds(await take(socket, 2)), ["open", "close"]);
      await assert.rejects(socket.next(), { name, code, detail: "why" });
      await assert.rejects(socket.send("late"), { code });
      assert.equal((await socket.next()).done, true);
    }
  });

  test(`${name}: a rejected handshake throws its typed error`, async () => {
    for (const [status, code, name] of [
      [409, "conflict", "Conflict"],
      [404, "unknown-workload", "BadCall"],
      [504, "guest-timeout", "GuestFault"],
    ]) {
      const socket = connect([await serve(problem(status, code), greet)]);
      await assert.rejects(socket.send("waiting"), { name, code, status, detail: /why$/ });
      await assert.rejects(socket.next(), { name, code });
    }
  });

  test(`${name}: a rejected token is refreshed once, on the same node`, async () => {
    const unauthenticated = problem(401, "unauthenticated");
    const server = await serve(unauthenticated, closeWith(3000), closeWith(3000), unauthenticated, greet);
    const socket = connect([server, await serve(greet)], { token: countingToken() });
    assert.deepEqual(kinds(await take(socket, 4)), ["open", "close", "open", "close"]);
    await assert.rejects(socket.next(), { code: "unauthenticated", status: 401 });
    assert.deepEqual(server.tokens(), ["t1", "t2", "t3", "t4"]);
  });

  test(`${name}: close delivers waiting messages first`, async () => {
    const received = [];
    const server = await serve((peer) => peer.on("message", (data) => received.push(data.length)));
    const socket = connect([server]);
    const sends = [1, 2, 3, 4].map((count) => socket.send(new Uint8Array(count << 19)));
    await socket.close();
    assert.deepEqual([received, await Promise.all(sends)], [[1, 2, 3, 4].map((count) => count << 19), [1, 1, 1, 1]]);
    await assert.rejects(socket.send("late"), { name: "BadCall", code: "not-sent" });
  });

  test(`${name}: close reports a loss that the application has not read`, async () => {
    let onBreak;
    const broken = new Promise((resolve) => (onBreak = resolve));
    const socket = connect([await serve(breakOnMessage, echo)], { onBreak });
    await socket.send("lost");
    await broken;
    await assert.rejects(socket.close(), { name: "InDoubt", executed: "unknown" });
  });

  test(`${name}: send is bounded if the node does not read`, async () => {
    const socket = connect([await serve((peer) => peer.pause())], { timeout: 300, bufferBytes: 1 << 20 });
    await socket.next();
    const flood = async () => {
      for (let count = 0; count < 200; count++) await socket.send(MEGABYTE);
    };
    await assert.rejects(flood(), { name: "Unavailable", code: "not-sent", detail: /did not read/ });
    const waiting = socket.send(MEGABYTE).catch(() => {});
    await assert.rejects(socket.send("more"), { code: "not-sent", detail: /buffer is full/ });
    await waiting;
    await assert.rejects(socket.close(), { name: "InDoubt" });
  });

  test(`${name}: a message that timed out is not sent later`, async () => {
    let release;
    const token = () => new Promise((resolve) => (release = resolve));
    const socket = connect([await serve(echo)], { token, timeout: 50 });
    await assert.rejects(socket.send("early"), { name: "Unavailable", code: "not-sent", executed: "no" });
    release("t");
    await socket.next();
    await socket.send("late");
    assert.equal((await socket.next()).value.data, "late");
  });

  test(`${name}: abort ends reading and the connection`, async () => {
    const [[step, peer], stop] = [observed(greet), new AbortController()];
    const socket = connect([await serve(step)], { signal: stop.signal });
    await take(socket, 2);
    const [next, closed] = [socket.next(), once(await peer, "close")];
    stop.abort();
    await assert.rejects(next, { name: "AbortError" });
    await closed;
    assert.equal(getEventListeners(stop.signal, "abort").length, 0);
    await assert.rejects(connect([await closedPort()], { signal: stop.signal }).next(), { name: "AbortError" });
  });
}

test("ws: a slow reader blocks the node, and loses nothing", async () => {
  let blocked;
  const isBlocked = new Promise((resolve) => (blocked = resolve));
  const server = await serve(async (peer) => {
    for (let count = 0; count < 64; count++) {
      const timer = setTimeout(() => blocked(true), 500);
      await new Promise((written) => peer.send(MEGABYTE, written));
      clearTimeout(timer);
    }
    blocked(false);
  });
  const socket = connectWith(Ws, [server], { bufferBytes: 1 << 20 });
  assert.equal(await isBlocked, true);
  assert.deepEqual(kinds(await take(socket, 65)), ["open", ...Array(64).fill("message")]);
});

test("standard: a full receive buffer starts a new connection", async () => {
  const [step, peer] = observed((accepted) => [1, 2, 3].forEach(() => accepted.send("x".repeat(600))));
  const socket = connectWith(undefined, [await serve(step, greet)], { bufferBytes: 1000 });
  await once(await peer, "close");
  const updates = await take(socket, 6);
  assert.deepEqual(kinds(updates), ["open", "message", "message", "close", "open", "message"]);
  assert.equal(updates[3].reason, "the receive buffer is full");
});

test("ws: a silent node is replaced", async () => {
  const socket = connectWith(Ws, [await serve(() => {}), await serve(greet)], { silence: 500 });
  const [, close, open] = await take(socket, 3);
  assert.deepEqual([close.reason, open.connection], ["no data received for 500 ms", 2]);
});

test("only ws sends headers", async () => {
  const [server, headers] = [await serve(greet), { "x-user": "ada" }];
  const socket = new Client(server.url, { WebSocket: Ws }).connectPath("w", "/room?a=1", { headers, params: { b: "2" } });
  await socket.next();
  await socket.close();
  assert.deepEqual([server.requests[0].url, server.requests[0].headers["x-user"]], ["/w/w/room?a=1&b=2", "ada"]);
  assert.throws(() => connectWith(undefined, [server], { headers }), /cannot send headers/);
});

test("a program exits once its sockets are closed, and needs a constructor", async () => {
  const [open, down] = [await serve(greet), await closedPort()];
  const program = `
    import assert from "node:assert";
    import { WebSocket } from "ws";
    import { Client } from "./client.js";
    delete globalThis.WebSocket;
    assert.throws(() => new Client("${open.url}").connect("w", "k"), /no global WebSocket.*"ws"/);
    const options = { silence: Infinity, timeout: Infinity };
    const sockets = ["${open.url}", "${down.url}"].map((url) => new Client(url, { WebSocket }).connect("w", "k", "", options));
    await sockets[0].send("hello");
    await Promise.all(sockets.map((socket) => socket.close()));`;
  const options = { cwd: new URL("..", import.meta.url), timeout: 50_000 };
  await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], options);
});

test("ws: close reports error replies that were not read", async () => {
  const error = JSON.stringify({ status: 429, code: "too-many-calls", detail: "slow down", executed: "no", retryable: false });
  const server = await serve(echo);
  const socket = new Client(server.url, { WebSocket: Ws }).connect("w", "k", "talk");
  for (const reply of ['{"executed": true}', error, '"executed"', error]) await socket.send(reply);
  await assert.rejects(socket.close(), { code: "too-many-calls", detail: /^2 message.*slow down$/ });
});

/** Fails requests with cookies, as a network that is down or a browser's CORS check does. */
function failRequestsWithCookies() {
  const original = globalThis.fetch;
  globalThis.fetch = (url, options) => (options.credentials === "include" ? Promise.reject(new TypeError("failed")) : original(url, options));
  cleanups.push(() => (globalThis.fetch = original));
}

test("standard: a rejection for want of cookies is not final", async () => {
  failRequestsWithCookies();
  const socket = connectWith(undefined, [await serve(problem(401, "unauthenticated"), greet)]);
  assert.deepEqual(kinds(await take(socket, 2)), ["open", "message"]);
});

test("standard: a rejection is final if the workload accepts no cookies", async () => {
  failRequestsWithCookies();
  const rejection = { ...problem(401, "unauthenticated"), headers: { "access-control-allow-origin": "*" } };
  await assert.rejects(take(connectWith(undefined, [await serve(rejection, greet)]), 1), { code: "unauthenticated" });
});
