import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../client.js";

test("mistyped options are rejected before anything is sent", async () => {
  assert.throws(() => new Client("http://127.0.0.1:1", { routng: "off" }), /unknown option "routng"/);
  const client = new Client("http://127.0.0.1:1");
  await assert.rejects(client.call("w", "k", "add", "", { idempotency_key: "a" }), /unknown option "idempotency_key"/);
  await assert.rejects(client.object("w", "k").add.with({ idempotency_key: "a" })(), /unknown option "idempotency_key"/);
  await assert.rejects(client.call("w", "k", "add", "", { timeout: "5s" }), /timeout must be a number/);
});
