// The `token` option of calls, queries and feeds. `socket.test.js` covers WebSockets.

import assert from "node:assert/strict";

import { Client } from "../client.js";
import { countingToken, events, problem, respond, serve, take, test } from "./servers.js";

const OK = respond(200, "text/plain", "ok");
const UNAUTHENTICATED = problem(401, "unauthenticated");
const OWNER_LOST = problem(502, "owner-lost", "unknown");
const STATE = events("event: state\nid: 1\ndata: s\n\n");

test("each attempt gets a fresh token, with one retry after a 401", async () => {
  for (const send of ["call", "ask"]) {
    const server = await serve(problem(503, "overloaded", "no", true), UNAUTHENTICATED, OK, UNAUTHENTICATED);
    const client = new Client(server.url, { token: countingToken() });
    assert.equal((await client[send]("w", "k")).tries, 3);
    await assert.rejects(client[send]("w", "k"), { name: "BadCall", code: "unauthenticated", tries: 2 });
    assert.deepEqual(server.tokens(), ["t1", "t2", "t3", "t4", "t5"]);
  }
});

test("a string token or an authorization header is not retried", async () => {
  const server = await serve(UNAUTHENTICATED);
  await assert.rejects(new Client(server.url, { token: "fixed" }).call("w", "k"), { status: 401 });
  const headers = { Authorization: "Bearer own" };
  await assert.rejects(new Client(server.url, { token: countingToken() }).ask("w", "k", "", { headers }));
  assert.deepEqual(server.tokens(), ["fixed", "own"]);
});

test("a call in doubt keeps its token until that is rejected", async () => {
  const server = await serve(OWNER_LOST, OWNER_LOST, UNAUTHENTICATED, OK);
  await new Client(server.url, { token: countingToken() }).call("w", "k", "", "", { idempotencyKey: "i" });
  assert.deepEqual(server.tokens(), ["t1", "t1", "t1", "t2"]);
});

test("a failing token function does not hide doubt", async () => {
  const server = await serve(OWNER_LOST, UNAUTHENTICATED);
  const [tokens, cause] = [["t1"], new Error("offline")];
  const client = new Client(server.url, { token: async () => tokens.pop() ?? Promise.reject(cause) });
  await assert.rejects(client.call("w", "k", "", "", { idempotencyKey: "i" }), { name: "InDoubt", cause });
  await assert.rejects(client.call("w", "k"), cause);
});

test("a hanging or invalid token sends nothing", async () => {
  const server = await serve(OK);
  const hanging = new Client(server.url, { token: () => new Promise(() => {}) });
  await assert.rejects(hanging.ask("w", "k", "", { timeout: 50 }), { name: "Unavailable", code: "no-token" });
  const feed = hanging.follow("w", "k", "", { silence: 1e9 });
  const next = feed.next();
  feed.close();
  assert.equal((await next).done, true);
  for (const token of ["", "secret\n", () => undefined]) {
    await assert.rejects(new Client(server.url, { token }).ask("w", "k"), /^TypeError: the token must be/);
  }
  assert.equal(server.requests.length, 0);
});

test("a feed retries one 401 per working connection", async () => {
  const server = await serve(UNAUTHENTICATED, STATE, UNAUTHENTICATED, STATE, UNAUTHENTICATED);
  const feed = new Client(server.url, { token: countingToken() }).follow("w", "k");
  await take(feed, 2);
  await assert.rejects(feed.next(), { name: "BadCall", code: "unauthenticated" });
  assert.deepEqual(server.tokens(), ["t1", "t2", "t3", "t4", "t5", "t6"]);
});

test("a feed outlasts a token function that fails on reconnect", async () => {
  const server = await serve(STATE);
  const [tokens, cause, breaks] = [["t2", undefined, "t1"], new Error("offline"), []];
  const client = new Client(server.url, { token: async () => tokens.pop() ?? Promise.reject(cause) });
  const feed = client.follow("w", "k", "", { onBreak: ({ code }) => breaks.push(code) });
  await take(feed, 2);
  feed.close();
  assert.deepEqual([server.tokens(), breaks], [["t1", "t2"], ["no-answer", "no-token"]]);
  await assert.rejects(client.follow("w", "k").next(), cause);
});
