import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import Account from "./handler.ts";

const ada = world.object(Account, "ada");
const stored = { iterations: 1, salt: "", hash: "" };

beforeEach(() => world.reset());

test("a name can be registered once", async () => {
  await ada.register(stored);
  await assert.rejects(ada.register(stored), /taken/);
});

test("ten failed logins lock the account for a minute", async () => {
  await ada.register(stored);
  for (let attempt = 0; attempt < 10; attempt++) await ada.attemptLogin();
  await assert.rejects(ada.attemptLogin(), /Too many/);
  await world.advance("61s");
  assert.deepEqual(await ada.attemptLogin(), stored);
});

test("a session expires, and its rooms are notified", async () => {
  await ada.startSession("phone", 60);
  await ada.enterRoom("phone", "lobby");
  assert.equal(await ada.hasSession("phone"), true);
  await world.advance("61s");
  assert.equal(await ada.hasSession("phone"), false);
  assert.deepEqual(world.messages().map(({ key, method }) => [key, method]), [["lobby", "closeSession"]]);
});
