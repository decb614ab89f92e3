// What handlers of both styles tell their followers, on `shardloom test-host`.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { hint, publish, recheck } from "../src/feed.js";
import * as http from "../src/http.js";
import { Conflict, serve } from "../src/index.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

const told = () => world.told().map(({ key, kind, topic, data }) => [key, kind, topic, data]);

function tell() {
  publish("moved", "é4");
  hint("thinking", "");
  recheck("*");
}

test("a hint is told at once, and the rest when the call is committed", async () => {
  const expected = (key) => [[key, "hint", "thinking", ""], [key, "event", "moved", "é4"], [key, "recheck", "*", ""]];
  world.call(serve(tell), "b7");
  await world.request(http.serve(tell), "POST", "/b8");
  assert.deepEqual(told(), [...expected("b7"), ...expected("b8")]);
  assert.deepEqual(told(), []);
});

test("of a call that is refused only the hints are told", () => {
  const refusing = serve(() => {
    tell();
    throw new Conflict("too late");
  });
  assert.throws(() => world.call(refusing, "b7"), { tag: "conflict" });
  assert.deepEqual(told(), [["b7", "hint", "thinking", ""]]);
});

test("what is not told refuses the call", async () => {
  for (const telling of [publish, hint]) {
    assert.throws(() => world.call(serve(() => telling("a b", "")), "b7"), { tag: "failed", val: /topic/ });
    assert.throws(() => world.call(serve(() => telling("moved", "x".repeat(5 << 20))), "b7"), { tag: "invalid" });
    assert.throws(() => world.ask(serve(() => telling("moved", "")), "b7"), { tag: "failed", val: /in a query/ });
  }
  assert.throws(() => world.call(serve(() => recheck("a,b")), "b7"), { tag: "failed", val: /topic/ });
  assert.equal((await world.request(http.serve(() => publish("state", "")), "POST", "/b7")).status, 500);
  assert.deepEqual(told(), []);
});

test("bytes are published as binary events", () => {
  const bytes = Uint8Array.of(0, 255);
  world.call(serve(() => void [publish("moved", bytes), hint("thinking", new Uint8Array())]), "b7");
  assert.deepEqual(world.told(), [
    { key: "b7", kind: "binary-hint", topic: "thinking", data: "", bytes: new Uint8Array() },
    { key: "b7", kind: "binary-event", topic: "moved", data: "AP8=", bytes },
  ]);
});

test("a request has the frame type and the URL parameters of its WebSocket", async () => {
  const handler = serve((request) => `${request.frame} ${request.param("name")} ${request.param("other")}`);
  const headers = [["shardloom-frame", "binary"], ["shardloom-params", "room=7&name=%C3%A9+a%3D=&name=2"]];
  assert.equal(world.call(handler, "b7", "", "", headers).text, "binary é a== undefined");
  assert.equal(world.call(handler, "b7").text, "undefined undefined undefined");
  assert.throws(() => world.call(handler, "b7", "", "", [["shardloom-params", "name=%ff"]]), { tag: "invalid" });
  assert.equal((await world.request(http.serve(({ frame }) => frame), "POST", "/b7", { headers })).text, "binary");
});

test("event data must be text or bytes", () => {
  assert.throws(() => world.call(serve(() => publish("moved", { to: "e4" })), "b7"), /event data must be a string or Uint8Array, got object/);
});

test("a reset forgets what was told", () => {
  world.call(serve(tell), "b7");
  world.call(serve(tell), "b7");
  world.reset();
  assert.deepEqual(told(), []);
});
