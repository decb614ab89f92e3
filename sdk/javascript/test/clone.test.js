// `structuredClone`, against that of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";

import { File } from "../src/web/blob.js";
import { structuredClone as ownClone } from "../src/web/clone.js";
import { randomOf } from "./random.js";

class Point {
  x = 1;
}

function generate(random, depth) {
  const members = () => Array.from({ length: random(4) }, () => generate(random, depth - 1));
  const leaves = [
    () => [undefined, null, true, -0, NaN, 1n, "a"][random(7)],
    () => Object([false, 2, "b", 3n][random(4)]),
    () => new Date(random(1e9)),
    () => /a+/giu,
    () => new Uint16Array([1, 2, 3]).subarray(1),
    () => new DataView(new ArrayBuffer(4), 1, 2),
    () => new Point(),
    () => JSON.parse('{"__proto__":{"a":1}}'),
  ];
  const containers = [
    members,
    () => Object.assign(members(), { 6: 1, extra: 2, length: 9 }),
    () => ({ ...members(), [Symbol("skipped")]: 1 }),
    () => new Map(members().map((key) => [key, generate(random, depth - 1)])),
    () => new Set(members()),
    () => new RangeError("a", { cause: generate(random, depth - 1) }),
  ];
  const choices = depth === 0 ? leaves : [...leaves, ...containers, ...containers];
  return choices[random(choices.length)]();
}

test("generated values are cloned as in Node.js, with the realm's own classes", () => {
  const random = randomOf(1).below;
  for (let round = 0; round < 500; round++) {
    const value = generate(random, 3);
    assert.deepEqual(ownClone(value), structuredClone(value));
  }
});

test("a clone keeps cycles and shared buffers, and shares nothing with the original", () => {
  const bytes = Uint8Array.of(1);
  const value = { bytes, view: new DataView(bytes.buffer), map: new Map() };
  value.map.set(value, new Set([value.map]));
  const copy = ownClone(value);
  bytes[0] = 2;
  assert.ok(copy.map.get(copy).has(copy.map));
  assert.deepEqual([copy.bytes[0], copy.bytes.buffer === copy.view.buffer], [1, true]);
});

test("files are cloned, and buffers are transferred", async () => {
  const file = ownClone(new File(["a"], "a.txt", { type: "a/b", lastModified: 1 }));
  assert.deepEqual([file.name, file.type, file.lastModified, await file.text()], ["a.txt", "a/b", 1, "a"]);
  const { buffer } = Uint8Array.of(1);
  assert.deepEqual([ownClone(buffer, { transfer: [buffer] }).byteLength, buffer.byteLength], [1, 0]);
});

test("a value that cannot be cloned throws a catchable error", () => {
  for (const value of [() => {}, [Symbol()], { a: new WeakMap() }, Promise.resolve()]) assert.throws(() => ownClone(value), { name: "DataCloneError" });
  let deep = [];
  for (let depth = 0; depth < 100_000; depth++) deep = [deep];
  assert.throws(() => ownClone(deep), RangeError);
});
