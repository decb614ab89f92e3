import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";

import { world } from "@shardloom/guest/testing";

import gateway from "./handler.ts";

const password = crypto.randomUUID();

beforeEach(() => world.reset());

/** Supplies the result of a method of Ada's account. */
function accountReturns(method: string, result: unknown = null): void {
  world.answersOf(world.config.ACCOUNTS!, "ada", method, JSON.stringify(result));
}

function post(path: string, body: unknown) {
  return world.request(gateway, "POST", path, { body: JSON.stringify(body) });
}

test("a user registers, and logs in only with that password", async () => {
  accountReturns("register");
  accountReturns("startSession");
  const registered = await post("/api/register", { user: "ada", password });
  assert.match(new Headers(registered.headers).get("set-cookie")!, /^session=ada\.\w{64};.*HttpOnly/);
  const sent = world.asked()[0]!.text!;
  assert.ok(!sent.includes(password));

  accountReturns("attemptLogin", JSON.parse(sent)[0]);
  assert.equal((await post("/api/login", { user: "ada", password })).status, 200);
  assert.equal((await post("/api/login", { user: "ada", password: `${password}!` })).status, 401);
});

test("invalid credentials reach no account", async () => {
  for (const body of [null, { user: "../ada", password }, { user: "ada", password: "" }]) {
    assert.equal((await post("/api/register", body)).status, 400);
  }
  assert.deepEqual(world.asked(), []);
});

test("a socket is forwarded only with a valid session", async () => {
  const connect = (cookie: string) => world.request(gateway, "GET", "/api/rooms/lobby", { headers: { upgrade: "websocket", cookie } });
  assert.equal((await connect("")).status, 401);
  accountReturns("hasSession", false);
  assert.equal((await connect("session=ada.forged")).status, 401);

  accountReturns("hasSession", true);
  accountReturns("enterRoom");
  const headers = new Headers((await connect("session=ada.valid")).headers);
  assert.match(headers.get("shardloom-forward")!, /\/lobby\?session=\w{64}$/);
  assert.equal(headers.get("shardloom-subject"), "ada");
});
