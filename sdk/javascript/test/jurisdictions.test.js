// The IDs of Durable Objects, with and without a jurisdiction.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { registerHooks } from "node:module";
import { test } from "node:test";

import "../testing/world.js";
import { isKeyOfName, keyOf } from "../src/cloudflare/id.js";

// The build of a Wrangler project generates this module.
const MANIFEST = "data:text/javascript,export default { compatibility: {} }";
registerHooks({ resolve: (name, context, next) => next(name === "shardloom-cloudflare/manifest" ? MANIFEST : name, context) });
const { DurableObjectNamespace } = await import("../src/cloudflare/namespace.js");

const rooms = new DurableObjectNamespace("Room");
const eu = rooms.jurisdiction("eu");

const sha256 = (text) => createHash("sha256").update(text).digest("hex");
const withChecksum = (unique) => unique + sha256(`Room/${unique}`).slice(0, 8);

/** The node's rule: `jurisdiction` in `runtime/protocol/src/durable_objects.rs`. */
function poolOf(id) {
  const digits = /^[^/]*\/6a7572697364([0-9a-f]{16})/.exec(keyOf(id))?.[1];
  return digits && Buffer.from(digits, "hex").toString().replace(/\0+$/, "");
}

test("an ID without a jurisdiction keeps its derivation", () => {
  const expected = `Room/${withChecksum(sha256("Room/lobby").slice(0, 56))}`;
  for (const namespace of [rooms, rooms.jurisdiction(), eu.jurisdiction(null)]) {
    assert.equal(keyOf(namespace.idFromName("lobby")), expected);
    const id = namespace.newUniqueId({ jurisdiction: null });
    assert.deepEqual([id.jurisdiction, poolOf(id)], [undefined, undefined]);
  }
});

test("the derivation of a named ID in a jurisdiction is stable", () => {
  const prefix = "6a75726973646575000000000000";
  assert.equal(`${eu.idFromName("lobby")}`, withChecksum(prefix + sha256(`Room/${prefix}lobby`).slice(0, 28)));
});

test("an ID selects the pool of its jurisdiction, also after idFromString", () => {
  for (const jurisdiction of ["eu", "0", "p0", "fedramp", "eu-west1"]) {
    const namespace = rooms.jurisdiction(jurisdiction);
    const named = [namespace.idFromName("x"), namespace.getByName("x").id];
    const unique = [namespace.newUniqueId(), namespace.newUniqueId({ jurisdiction }), rooms.newUniqueId({ jurisdiction })];
    for (const id of [...named, ...unique]) {
      assert.deepEqual([id.jurisdiction, poolOf(id)], [jurisdiction, jurisdiction]);
      assert.equal(`${id}`, withChecksum(`${id}`.slice(0, 56)));
      for (const parser of [rooms, namespace]) {
        const parsed = parser.get(parser.idFromString(`${id}`.toUpperCase())).id;
        assert.deepEqual([parsed.equals(id), parsed.jurisdiction], [true, jurisdiction]);
      }
    }
    assert.equal(new Set([...named, ...unique].map(String)).size, 4);
  }
});

test("a name denotes another object in each jurisdiction", () => {
  const ids = [rooms, eu, rooms.jurisdiction("us")].map((namespace) => namespace.idFromName("x"));
  assert.equal(new Set(ids.map(keyOf)).size, 3);
  for (const id of ids) assert.deepEqual([id.name, isKeyOfName(keyOf(id), "x"), isKeyOfName(keyOf(id), "y")], ["x", true, false]);
});

test("a restricted namespace rejects other jurisdictions", () => {
  const mismatch = { name: "TypeError", message: /different jurisdiction/ };
  for (const jurisdiction of [undefined, "us", "e", "eu2"]) assert.throws(() => eu.get(rooms.newUniqueId({ jurisdiction })), mismatch);
  assert.throws(() => eu.newUniqueId({ jurisdiction: "us" }), mismatch);
});

test("a jurisdiction must be a pool's name of at most 8 bytes", () => {
  for (const create of [(name) => rooms.jurisdiction(name), (jurisdiction) => rooms.newUniqueId({ jurisdiction })]) {
    assert.throws(() => create("eu-west-1"), /"eu-west-1": an ID holds at most 8 bytes/);
    for (const name of ["", "EU", "-eu", "é", "eu\0", "eu\n"]) assert.throws(() => create(name), /lower-case letters/);
  }
});
