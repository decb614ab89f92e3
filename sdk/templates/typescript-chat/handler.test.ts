import assert from "node:assert/strict";
import { test } from "node:test";

import { world } from "@shardloom/guest/testing";

import gateway from "./handler.ts";

test("a socket is forwarded to its room", async () => {
  const { headers } = await world.request(gateway, "GET", "/socket?room=tea&name=Ada", { headers: { upgrade: "websocket" } });
  assert.equal(new Headers(headers).get("shardloom-forward"), `/v1/call/${world.config.ROOMS}/tea?name=Ada`);
});
