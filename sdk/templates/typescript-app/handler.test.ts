// Tests of the whole application: the gateway and its classes, without a cluster.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { type GatewayClient, type TestApplication, world } from "@shardloom/guest/testing";

import type Account from "./account/handler.ts";

const password = crypto.randomUUID();

let app: TestApplication;

beforeEach(async () => {
  app = await world.application();
});

/** Returns a browser that is logged in as a new user. */
async function register(user: string): Promise<GatewayClient> {
  const browser = app.client();
  assert.equal((await browser.fetch("/api/register", { json: { user, password } })).status, 201);
  return browser;
}

test("a user logs in only with the right password, which is not stored", async () => {
  await register("ada");
  const login = (password: string) => app.fetch("/api/login", { json: { user: "ada", password } });
  assert.match((await login(password)).headers.get("set-cookie")!, /^session=ada\.\w{64};.*HttpOnly/);
  assert.equal((await login(`${password}!`)).status, 401);
  assert.ok(!JSON.stringify(app.object<Account>("account", "ada").$state()).includes(password));
});

test("invalid credentials and forged sessions are rejected", async () => {
  for (const json of [null, { user: "../ada", password }, { user: "ada", password: "" }]) {
    assert.equal((await app.fetch("/api/register", { json })).status, 400);
  }
  await assert.rejects(app.connect("/api/rooms/lobby", { headers: { cookie: "session=ada.forged" } }), { status: 401 });
});

test("two users chat until one logs out and the other's session expires", async () => {
  const [ada, bob] = [await register("ada"), await register("bob")];
  const [adaSocket, bobSocket] = [await ada.connect("/api/rooms/lobby"), await bob.connect("/api/rooms/lobby")];
  await adaSocket.send(JSON.stringify({ id: "1", text: "Hello" }));
  assert.deepEqual(bobSocket.receivedJson().at(-1), { lines: [{ id: "1", user: "ada", text: "Hello" }] });

  // The account sends a message to the room, which closes the socket.
  await ada.fetch("/api/logout", { method: "POST" });
  await app.deliver();
  assert.deepEqual([adaSocket.closed?.code, bobSocket.closed?.code], [1008, undefined]);

  await app.advance("7d");
  assert.equal(bobSocket.closed?.code, 1008);
});
