import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Room from "./handler.ts";

const room = world.object(Room, "lobby");
const join = (user: string, session: string) => room.$connect({ caller: `gateway:site/${user}`, params: { session } });
const post = (id: string, text: string) => JSON.stringify({ id, text });

beforeEach(() => world.reset());

test("a newcomer gets the history, and then every new line", async () => {
  const ada = await join("ada", "phone");
  await ada.send(post("1", "Hello"));
  const bob = await join("bob", "laptop");
  await bob.send(post("2", "Hi"));
  assert.deepEqual(bob.receivedJson(), [
    { welcome: "bob", lines: [{ id: "1", user: "ada", text: "Hello" }] },
    { lines: [{ id: "2", user: "bob", text: "Hi" }] },
  ]);
});

test("a retried message is stored once", async () => {
  const ada = await join("ada", "phone");
  await ada.send(post("1", "Hello"));
  await ada.send(post("1", "Hello"));
  assert.deepEqual(ada.receivedJson().at(-1), { stored: "1" });
  assert.equal((await room.history()).length, 1);
});

test("an anonymous socket is rejected", async () => {
  await assert.rejects(room.$connect({ params: { session: "phone" } }), /Log in/);
});

test("a logout closes the session's sockets, and rejects late ones", async () => {
  const phone = await join("ada", "phone");
  const laptop = await join("ada", "laptop");
  await room.$internal.closeSession("phone");
  assert.equal(phone.closed?.code, 1008);
  assert.equal(laptop.closed, undefined);
  await assert.rejects(join("ada", "phone"), /Log in/);
});
