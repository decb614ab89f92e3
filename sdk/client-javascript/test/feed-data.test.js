// Feed URLs, and binary and large events.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";

import { Client } from "../client.js";
import { Parser } from "../events.js";
import { events, respond, serve, take, test } from "./servers.js";

test("feeds take URL parameters and component paths", async () => {
  const server = await serve(events("event: state\nid: 1\ndata: s\n\n"));
  const client = new Client(server.url);
  const params = { name: "a b&é" };
  for (const [feed, url] of [
    [client.follow("w", "k", "view", { params }), "/v1/call/w/k?method=view&name=a%20b%26%C3%A9"],
    [client.follow("w", "k", "", { params: [["a", "1"], ["a", "2"]] }), "/v1/call/w/k?a=1&a=2"],
    [client.followPath("w"), "/w/w/"],
    [client.follow("w", "k", "", { params: { a: undefined, b: "", c: null } }), "/v1/call/w/k?b="],
    [client.followPath("w", "/é/a%2Fb?x=1", { params: { key: "k" } }), "/w/w/%C3%A9/a%2Fb?x=1&key=k"],
  ]) {
    await feed.next();
    feed.close();
    assert.equal(server.requests.at(-1).url, url);
  }
  assert.throws(() => client.follow("w", "k", "", { params: { method: "m" } }), TypeError);
  for (const path of ["", "rooms", "/../other/", "/%2e%2e/other", "/a#b"]) {
    assert.throws(() => client.followPath("w", path), TypeError, path);
  }
});

test("a component's plain-text rejection is quoted", async () => {
  const server = await serve(respond(403, "text/plain", "members only\n"));
  const error = { name: "BadCall", status: 403, detail: /status 403: members only$/ };
  await assert.rejects(new Client(server.url).followPath("w").next(), error);
});

test("binary events arrive as bytes", async () => {
  const large = randomBytes(8 << 20);
  const blocks = [
    `event: a\nid: 1\nencoding: base64\ndata: ${large.toString("base64")}`,
    "event: b\ndata:\nencoding: base64",
    "event: c\nid: 2\ndata: AAE=",
    "event: d\nid: 3\nencoding: base64\ndata: *\n\n",
  ];
  const feed = new Client((await serve(events(blocks.join("\n\n")))).url).follow("w", "k");
  const [first, empty, text] = await take(feed, 3);
  assert.ok(large.equals(first.data));
  assert.deepEqual([empty.kind, empty.data, text.data], ["hint", new Uint8Array(), "AAE="]);
  await assert.rejects(feed.next(), { name: "BadCall", code: "bad-answer" });
});

// A parser that copied or rescanned its buffer for each chunk would process a terabyte here.
test("a large event parses from small chunks", () => {
  const line = "x".repeat(4 << 20);
  const bytes = Buffer.from(`data: ${line}\n${"data: y\n".repeat(1 << 16)}\n`);
  const [parser, blocks] = [new Parser(), []];
  for (let at = 0; at < bytes.length; at += 8) blocks.push(...parser.read(bytes.subarray(at, at + 8)));
  assert.ok(blocks.length === 1 && blocks[0].update.data === line + "\ny".repeat(1 << 16));
});
