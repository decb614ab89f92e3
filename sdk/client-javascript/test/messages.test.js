// Errors name the argument or the step at fault.

import assert from "node:assert/strict";

import { WebSocket } from "ws";

import { Client } from "../client.js";
import { listen, test } from "./servers.js";

test("text that cannot be sent is named", async () => {
  const server = await listen((_, response) => response.end());
  const client = new Client(server.url, { WebSocket });
  const headers = { "x-name": "日本" };
  const header = /^headers\["x-name"\] has a character/;
  for (const [mistake, message] of [
    [() => client.call("w", "k", "", "", { idempotencyKey: "日本" }), /^idempotencyKey has a character/],
    [() => client.ask("w", "k", "", { headers }), header],
    [() => client.follow("w", "k", "", { headers }), header],
    [() => client.connect("w", "k", "", { headers }), header],
    [() => client.object("w", "k").add.with({ headers }), header],
    [() => client.call("w", "\ud83d"), /^the key .* lone surrogate/],
    [() => client.call("w", "k", "\ud83d"), /^the method .* lone surrogate/],
  ]) {
    await assert.rejects(async () => mistake(), { name: "TypeError", message });
  }
  await client.call("w", "😀", "", "", { headers: { "x-name": "é" } });
});

test("a truncated response is described", async () => {
  const server = await listen((request, response) => {
    response.writeHead(200, { "content-length": 100 }).write("part", () => request.socket.end());
  });
  await assert.rejects(new Client(server.url).call("w", "k"), { name: "InDoubt", message: /response body is incomplete/ });
});
