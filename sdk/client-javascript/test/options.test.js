import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../client.js";

test("mistyped options are reported before anything is sent", async (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  const client = new Client("http://127.0.0.1:1", { routng: "off" });
  for (let count = 0; count < 2; count++) {
    await assert.rejects(client.call("w", "k", "add", "", { idempotency_key: "a", timeout: "5s" }), /timeout must be a number/);
  }
  assert.deepEqual(warn.mock.calls.map((call) => /"(.*)"/.exec(call.arguments[0])[1]), ["routng", "idempotency_key"]);
});
