// The codes that a class's component adds to its failures.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Durable, Failed, Invalid, call } from "@shardloom/guest";

import { handlerOf } from "../src/entry/exported.js";

class Guarded extends Durable {
  authorize(method) {
    return method !== "secret";
  }
  @call secret() {}
  @call fail(text) {
    throw Object.assign(new Failed(text), { reason: "denied" });
  }
  @call async reject(text) {
    await null;
    throw new Invalid(text);
  }
}

const handler = handlerOf({ default: Guarded });
const run = async (method, ...values) => handler.handle({ key: "k", method, headers: [], body: new TextEncoder().encode(JSON.stringify(values)) });

test("a denial and an unknown method have codes", async () => {
  await assert.rejects(run("secret"), { tag: "failed", val: /^\[shardloom:denied\] not authorized/ });
  await assert.rejects(run("nothing"), { tag: "invalid", val: /^\[shardloom:unknown-method\] / });
});

test("a method's own failure cannot pass for either", async () => {
  for (const method of ["fail", "reject"]) {
    await assert.rejects(run(method, "sold out"), { val: "sold out" });
    for (const text of ["[shardloom:denied] a", "not authorized to connect", 'there is no method "a"', 'A has no public method "a"']) {
      await assert.rejects(run(method, text), { val: `[shardloom:method] ${text}` });
    }
  }
});
