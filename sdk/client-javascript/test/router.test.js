import assert from "node:assert/strict";
import { test } from "node:test";

import { hashKey } from "../key-hash.js";
import { KEY_LENGTH_MAX, KEYS_MAX, Placement, WORKLOADS_MAX } from "../placement.js";
import { Router } from "../routing.js";

test("the latest reply selects among configured nodes that have not failed", () => {
  const router = new Router(["https://a.test", "http://[::1]:7080"], "safe");
  function ownerAfter(address) {
    router.recordReply("w", "k", { shard: 7, headers: new Headers({ "shardloom-node-http": address }) });
    return router.owner("w", "k", true);
  }
  assert.equal(ownerAfter("A.test:443"), 0);
  assert.equal(ownerAfter("a.test:80"), undefined);
  router.recordFailure(1, { status: 409 });
  assert.equal(ownerAfter("[::1]:7080"), 1);
  router.recordFailure(1, {});
  assert.equal(router.owner("w", "k", true), undefined);
  assert.equal(ownerAfter("[::1]:7080"), undefined);
});

test("the placement caches are bounded", () => {
  const placement = new Placement();
  for (let key = 0; key < 2 * KEYS_MAX; key++) placement.observe("w", `${key}`, 7, "per-key");
  assert.equal(placement.shard("w", "100"), undefined);

  const long = "k".repeat(KEY_LENGTH_MAX + 1);
  placement.observe("w", long, 7, "per-key");
  assert.equal(placement.shard("w", long), undefined);

  placement.observe("w", "k", 7, "per-key");
  assert.equal(placement.shard("w", "k"), 7);
  placement.observe("w", "k", 7, "7-7");
  assert.equal(placement.shard("w", "unseen"), 7);
  for (let workload = 0; workload < WORKLOADS_MAX; workload++) placement.observe(`${workload}`, "k", 7, "7-7");
  assert.equal(placement.shard("w", "unseen"), undefined);
});

const numbers = (count) => Array.from({ length: count }, (_, number) => number);
const choose = (items, key) => items[Number((hashKey(key) * BigInt(items.length)) >> 64n)];

test("the placement converges after every reshard", () => {
  const layouts = [
    { layout: null, shards: numbers(16) },
    { layout: "16-16", shards: [16] },
    { layout: "16-16,30-32", shards: [16, 30, 31, 32] },
    { layout: "0-29", shards: numbers(30) },
  ];
  const placement = new Placement();
  for (const round of numbers(100)) {
    const { layout, shards } = choose(layouts, `key ${round}`);
    // A reply from before the switch can carry the new layout.
    placement.observe("w", "late", 99, layout);
    for (const key of numbers(layout ? 1 : 200).map((number) => `seen ${round} ${number}`)) {
      placement.observe("w", key, choose(shards, key), layout);
    }
    for (const key of numbers(50).map((number) => `key ${number}`)) {
      assert.equal(placement.shard("w", key), choose(shards, key), `round ${round}: ${layout}`);
    }
  }
});

test("a key that the layout does not explain is missed at most once", () => {
  for (const layout of [null, "0-3", "per-key"]) {
    const placement = new Placement();
    const missed = [];
    for (const number of numbers(200)) {
      const key = `key ${number % 50}`;
      const shard = 7 + ((number % 50) % 3);
      if (placement.shard("w", key) !== shard) missed.push(key);
      placement.observe("w", key, shard, layout);
    }
    assert.equal(missed.length, new Set(missed).size, `${layout}`);
  }
});

test("only valid ranges route unseen keys", () => {
  const router = new Router(["http://a.test:1", "http://a.test:2"], "safe");
  for (const layout of ["7-7", "", "per-key", "7", "7-6", "7-7,7-7", "7-65536", "7-7,"]) {
    const headers = new Headers({ "shardloom-node-http": "a.test:2", "shardloom-layout": layout });
    router.recordReply("w", "k", { shard: 7, headers });
    assert.equal(router.owner("w", "unseen", true), layout === "7-7" ? 1 : undefined, layout);
  }
});
