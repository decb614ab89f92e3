// The limit on the calls of one `world.deliver()`.

import assert from "node:assert/strict";
import { test } from "node:test";

import { serve } from "../src/index.js";
import * as messages from "../src/messages.js";
import { world } from "../testing/world.js";

test("an endless exchange of messages fails the test", async () => {
  world.reset();
  const handler = serve(({ sender }) => messages.send(sender?.key ?? "b", "ping"));
  world.call(handler, "a");
  await assert.rejects(world.deliver(), /messages are still pending after 100000 calls: ping for [ab] is next/);
});
