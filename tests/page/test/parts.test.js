// Parts of the page that need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";

import { ShardMap, nodesOfPool, nodesWithoutPool, numbers } from "../../../runtime/page/files/shard-map.js";
import { bytes, callTarget, latency, quoted, segment, span } from "../../../runtime/page/files/words.js";

/** @param {Partial<import('../../../runtime/page/shapes.js').Shard>} more */
const shard = (more) => ({
  shard: 0,
  pool: "default",
  owner: "a",
  replicas: ["a"],
  epoch: 5,
  state: /** @type {const} */ ("served"),
  weight: 1,
  ...more,
});

test("a command that is copied means what it says, whatever a key holds", () => {
  assert.equal(quoted("room-7"), "room-7");
  assert.equal(quoted("a'; rm -rf ~ #"), `'a'\\''; rm -rf ~ #'`);
  assert.equal(quoted("--$(id)"), `'--$(id)'`);
  assert.equal(quoted(""), `''`);
});

test("any key survives URL parsing", () => {
  assert.equal(segment("a/b?c"), "a%2Fb%3Fc");
  assert.throws(() => segment(".."));
  for (const key of ["", ".", "..", "...", "../x", "%2E", "a/b?c#d", "\\", " ."]) {
    const { path, query } = callTarget("w", key);
    const [, workload, last] = new URL(path, "http://node").pathname.match(/^\/v1\/call\/(.*)\/(.*)$/) ?? [];
    assert.deepEqual([workload, query.key ?? decodeURIComponent(last ?? "")], ["w", key]);
  }
});

test("people read times and sizes", () => {
  assert.deepEqual(
    [span(59), span(60), span(3 * 3600 + 65), span(90_000)],
    ["59 s", "1 min", "3 h 1 min", "1 day"],
  );
  assert.deepEqual([bytes(17), bytes(1536), bytes(300 << 20)], ["17 bytes", "1.5 KiB", "300 MiB"]);
  assert.deepEqual(
    [latency(0.123), latency(42.4), latency(2_500), latency(null)],
    ["0.12 ms", "42 ms", "2.5 s", "–"],
  );
});

test("events move shards, unless the list that is known is newer", () => {
  const map = new ShardMap();
  assert.deepEqual(map.replace([shard({}), shard({ shard: 1, epoch: 9 })]), []);
  const event = /** @type {any} */ ({
    type: "shards-moved",
    epoch: 7,
    moves: [{ from: "a", to: "b", shards: "0-1", count: 2 }],
  });
  assert.deepEqual(map.take(event), [{ shard: 0, from: "a", to: "b" }]);
  assert.deepEqual(map.take(event), []);
  assert.deepEqual(
    map.rows.map((row) => row.owner),
    ["b", "a"],
  );
  assert.deepEqual(map.replace([shard({ epoch: 8 }), shard({ shard: 1, epoch: 9 })]), [
    { shard: 0, from: "b", to: "a" },
  ]);
});

test("a longer shard list reports moves, but not the added shards", () => {
  const map = new ShardMap();
  map.replace([shard({})]);
  assert.deepEqual(map.replace([shard({ owner: "b" }), shard({ shard: 1, pool: "eu" })]), [
    { shard: 0, from: "a", to: "b" },
  ]);
  assert.equal(map.rows.length, 2);
});

test("a pool shows nodes that have its labels or still store its shards", () => {
  const pool = { name: "eu", labels: { region: "eu" } };
  const nodes = Object.entries({ a: "us", b: "eu", c: "us", d: "us" }).map(([id, region]) => ({
    id,
    labels: { region },
  }));
  const rows = [shard({}), shard({ shard: 1, pool: "eu", owner: "c", replicas: ["c"] })];
  const ids = (/** @type {typeof nodes} */ found) => found.map((node) => node.id);
  assert.deepEqual(ids(nodesOfPool(pool, nodes, rows)), ["b", "c"]);
  assert.deepEqual(ids(nodesOfPool({ name: "default", labels: {} }, nodes, rows)), ["a", "b", "c", "d"]);
  assert.deepEqual(ids(nodesWithoutPool([pool], nodes, rows)), ["d"]);
  assert.deepEqual(nodesWithoutPool([pool, { labels: {} }], nodes, rows), []);
});

test("ranges of shards are read", () => {
  assert.deepEqual(numbers("0-2,9"), [0, 1, 2, 9]);
  assert.deepEqual(numbers(""), []);
});
