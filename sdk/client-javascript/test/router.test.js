import assert from "node:assert/strict";
import { test } from "node:test";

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
  for (let key = 0; key < 2 * KEYS_MAX; key++) placement.observe("w", `${key}`, 7);
  assert.equal(placement.shard("w", "100"), undefined);

  const long = "k".repeat(KEY_LENGTH_MAX + 1);
  placement.observe("w", long, 7);
  assert.equal(placement.shard("w", long), undefined);

  placement.observe("w", "k", 7);
  assert.equal(placement.shard("w", "k"), 7);
  for (let workload = 0; workload < WORKLOADS_MAX; workload++) placement.observe(`${workload}`, "k", 7);
  assert.equal(placement.shard("w", "k"), undefined);
});
