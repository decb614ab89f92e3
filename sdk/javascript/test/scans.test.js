// Reverse scans and limits, for the state, buckets and classes.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, test } from "node:test";

import { survey } from "../bin/bundle.js";
import { State } from "../src/class/state.js";
import { bucket } from "../src/http.js";
import { state } from "../src/index.js";
import { world } from "../testing/world.js";

beforeEach(() => world.reset());

const keyOf = (number) => `m/${String(number).padStart(4, "0")}`;

/** Returns the result of `read`, and the number of rows that it fetched from the host. */
function counted(t, read) {
  const { mock } = t.mock.method(world.ranges, "scan");
  const result = read();
  const fetched = mock.calls.flatMap((call) => call.result).length;
  t.mock.restoreAll();
  return [result, fetched];
}

for (const [name, rows, textOf] of [["state", state, (row) => row.keyText()], ["bucket", bucket("b"), (row) => row.key]]) {
  test(`a scan of the ${name} runs in both directions and stops at its limit`, (t) => {
    const all = Array.from({ length: 1100 }, (_, number) => keyOf(number));
    for (const key of ["", "m.", "m0", ...all]) rows.set(key, key);
    const keys = (range) => [...rows.scan(range)].map(textOf);
    assert.deepEqual(keys({ prefix: "m/" }), all);
    assert.deepEqual(keys({ reverse: true }), ["", "m.", ...all, "m0"].reverse());
    assert.deepEqual(counted(t, () => keys({ prefix: "m/", reverse: true, limit: 20 })), [all.slice(-20).reverse(), 20]);
    assert.deepEqual(counted(t, () => keys({ prefix: "m/", limit: 2 })), [all.slice(0, 2), 2]);
    assert.deepEqual(keys({ start: "m/", end: keyOf(2), reverse: true }), [keyOf(1), keyOf(0)]);
    assert.deepEqual(keys({ start: "n", end: "a", reverse: true }), []);
    assert.deepEqual(keys({ reverse: true, limit: 0 }), []);
    assert.deepEqual([...rows.scan({ reverse: true, limit: 1 })].map((row) => row.text()), ["m0"]);
  });
}

test("a class's list jumps over reserved rows", (t) => {
  for (const key of ["!", "#", "a", "b", ...Array.from({ length: 50 }, (_, number) => `$w/${number}`)]) state.set(key, "1");
  const rows = new State({ current() {}, definition: { reservedPrefix: "$" } });
  const keys = (range) => rows.list(range).map(([key]) => key);
  assert.deepEqual(keys({ reverse: true }), ["b", "a", "#", "!"]);
  assert.deepEqual(keys({ prefix: "$w", reverse: true }), []);
  assert.deepEqual(keys({ prefix: "$w" }), []);
  assert.deepEqual(counted(t, () => keys({ reverse: true, limit: 3 })), [["b", "a", "#"], 4]);
  assert.deepEqual(counted(t, () => keys({ limit: 3 })), [["!", "#", "a"], 4]);
});

test("only an HTTP component without a scan omits ranges", async (t) => {
  const project = mkdtempSync(join(tmpdir(), "shardloom-"));
  t.after(() => rmSync(project, { recursive: true }));
  const handler = (body) => `import { serve, state } from "@shardloom/guest"; export default serve(() => String(${body}));`;
  const http = (body) => `import { bucket, serve } from "@shardloom/guest/http"; export default serve(() => String(${body}));`;
  const cases = [
    [handler('[...state["sc" + "an"]()]'), true],
    [http('[...bucket("").keys()]'), false],
    [http('[...bucket("").scan()]'), true],
  ];
  for (const [source, expected] of cases) {
    writeFileSync(join(project, "handler.js"), source);
    const { imports } = await (await survey(join(project, "handler.js"), false)).bundle("built");
    assert.equal(imports.includes("shardloom:shard/ranges@0.1.0"), expected, source);
  }
});
