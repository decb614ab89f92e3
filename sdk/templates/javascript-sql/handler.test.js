import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Todos from "./handler.js";

beforeEach(() => world.reset());

test("each key has its own list, newest first", async () => {
  const ada = world.object(Todos, "ada");
  const milk = await ada.add("Buy milk");
  const tea = await ada.add("Buy tea");
  assert.deepEqual(milk, { id: 1, title: "Buy milk", done: false });
  assert.deepEqual(await ada.pending(), [tea, milk]);
  assert.deepEqual(await world.object(Todos, "bob").pending(), []);
});

test("a completed to-do stays in the database", async () => {
  const ada = world.object(Todos, "ada");
  await ada.complete((await ada.add("Buy milk")).id);
  assert.deepEqual(await ada.pending(), []);
  assert.deepEqual(ada.$sql("SELECT title, done FROM todos"), [{ title: "Buy milk", done: 1 }]);
});

test("an empty title and an unknown ID are rejected", async () => {
  const ada = world.object(Todos, "ada");
  await assert.rejects(ada.add(" "), /non-empty/);
  await assert.rejects(ada.complete(7), /no to-do 7/);
});
