import assert from "node:assert/strict";
import { test } from "node:test";

import { shardOf } from "./shard-function.js";

test("keeps a tenant on one shard", () => {
  assert.equal(shardOf("acme:ann", 1024), shardOf("acme/bob", 1024));
});

// Stored keys must stay on their shards, so pin a few results.
test("placement is stable", () => {
  const shards = ["acme:ann", "globex", "müller/1", ""].map((key) => shardOf(key, 1024));
  assert.deepEqual(shards, [431, 142, 860, 453]);
});
