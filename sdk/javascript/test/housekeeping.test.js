// Timeouts that outlive their call, in the test kit. `tests/packages` runs real caches on a node.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { serve as serveHttp } from "../src/http.js";
import { serve, state } from "../src/index.js";
import { world } from "../testing/world.js";

const run = (action, key = "key") => world.call(serve(() => void action()), key);

async function callAfter(milliseconds) {
  await world.advance(milliseconds);
  run(() => {}, "other");
}

beforeEach(() => world.reset());

test("only unreferenced timeouts outlive their call, and fire in order once due", async () => {
  const fired = [];
  let cleared;
  run(() => {
    for (const delay of [120_000, 60_000, 600_000]) setTimeout(() => fired.push(delay), delay).unref();
    setTimeout(() => fired.push("referenced"), 1).unref().ref();
    cleared = setTimeout(() => fired.push("cleared"), 60_000).unref();
  });
  run(() => clearTimeout(Number(cleared)));
  assert.deepEqual(fired, []);
  await callAfter(120_000);
  assert.deepEqual(fired, [60_000, 120_000]);
});

test("an overdue interval fires once, until it is cleared", async () => {
  let ticks = 0;
  run(() => {
    const interval = setInterval(() => ++ticks === 2 && clearInterval(interval), 60_000).unref();
  });
  for (const expected of [1, 2, 2]) {
    await callAfter(600_000);
    assert.equal(ticks, expected);
  }
});

test("a callback cannot write, and its error does not fail the call", async () => {
  run(() => setTimeout(() => state.set("leaked", ""), 1).unref());
  await callAfter(10);
  assert.deepEqual(world.values(), []);
  assert.match(world.logged[0].message, /the call that started this code has ended/);
});

test("an HTTP component runs overdue timeouts before the request", async () => {
  let fired = 0;
  const handler = serveHttp(() => (setTimeout(() => fired++, 60_000).unref(), String(fired)));
  await world.request(handler, "GET", "/key");
  await world.advance(60_000);
  assert.equal((await world.request(handler, "GET", "/key")).text, "1");
});

test("beyond the limit, the timeouts that are due last are cancelled", async () => {
  await callAfter(3_600_000);
  const fired = [];
  for (let batch = 0; batch < 101; batch++) {
    run(() => Array.from({ length: 100 }, () => setTimeout(() => fired.push(batch), (200 - batch) * 60_000).unref()));
  }
  await callAfter(200 * 60_000);
  assert.deepEqual([fired.length, fired.at(-1)], [10_000, 1]);
  assert.equal(world.logged.filter(({ message }) => message.startsWith("too many timeouts")).length, 1);
});
