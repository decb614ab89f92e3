import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Room from "./handler.ts";

const room = world.object(Room, "lobby");

beforeEach(() => world.reset());

test("a newcomer gets the history, and then every new line", async () => {
  const ada = await room.$connect({ params: { name: "Ada" } });
  await ada.send("Hello");
  const bob = await room.$connect({ params: { name: "Bob" } });
  await bob.send("Hi");
  await ada.close();
  assert.deepEqual(bob.receivedJson(), [
    { lines: [{ name: "Ada", text: "Hello" }] },
    { online: 2 },
    { lines: [{ name: "Bob", text: "Hi" }] },
    { stored: true },
    { online: 1 },
  ]);
});

test("an invalid message closes its socket and is not stored", async () => {
  const ada = await room.$connect();
  await assert.rejects(ada.send("x".repeat(1001)), /at most 1,000/);
  assert.equal(ada.closed?.code, 1008);
  assert.deepEqual(await room.history(), []);
});
