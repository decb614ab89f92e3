import assert from "node:assert/strict";
import { test } from "node:test";

import { poolOf } from "./pool-function.js";

test("places keys with the prefix in the pool eu", () => {
  assert.equal(poolOf("eu/ann"), "eu");
});

test("leaves other keys in the workload's own pool", () => {
  for (const key of ["us/bob", "europe", ""]) assert.equal(poolOf(key), "");
});
