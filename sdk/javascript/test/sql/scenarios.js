// Tests of `notes.js` that must pass both in the test kit and on a node.

import assert from "node:assert/strict";
import { test } from "node:test";

import { CASES } from "./cases.js";

/** @param {(key: string) => Record<string, (...values: unknown[]) => Promise<unknown>>} notes Returns a stub. */
export function sqlScenarios(notes) {
  for (const name of Object.keys(CASES)) test(`SQL: ${name}`, () => notes(name).check(name));

  test("SQL commits with the call's state, and each key has its own database", async () => {
    const [ada, bob] = [notes("ada"), notes("bob")];
    assert.equal(await ada.add("a"), 1);
    await assert.rejects(ada.add("b", true), /rejected/);
    assert.equal(await bob.add("c"), 1);
    assert.deepEqual([await ada.list(), await bob.list()], [[["a"], "a"], [["c"], "c"]]);
  });

  test("a query sees the schema of a new object, and cannot write", async () => {
    const fresh = notes("fresh");
    assert.equal(await fresh.writeInQuery(), "SQLITE_READONLY");
    assert.deepEqual(await fresh.list(), [[], null]);
  });
}
