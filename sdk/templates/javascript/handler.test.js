import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Counter from "./handler.js";

beforeEach(() => world.reset());

test("each key has its own count", async () => {
  const ada = world.object(Counter, "ada");
  assert.equal(await ada.add(5), 5);
  assert.equal(await ada.add(2), 7);
  assert.equal(await world.object(Counter, "bob").count(), 0);
});

test("a rejected call changes nothing", async () => {
  const ada = world.object(Counter, "ada");
  await assert.rejects(ada.add(1.5), /must be an integer/);
  assert.equal(await ada.count(), 0);
});
