// The build's decisions before it compiles: the export, the globals, and the instrumentation of async functions.

import assert from "node:assert/strict";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";

import { survey } from "../bin/bundle.js";
import { instrument } from "../bin/instrument.js";
import { STRING_IMPORTS } from "../bin/string-imports.js";

async function bundled(body) {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    await writeFile(join(project, "handler.js"), `import { serve, state } from "@shardloom/guest";\nexport default serve(${body});\n`);
    await writeFile(join(project, "add.wasm"), "\0asm\x01\0\0\0");
    return await (await survey(join(project, "handler.js"), false)).bundle("built");
  } finally {
    await rm(project, { recursive: true });
  }
}

test("only a handler that can create a promise has the async export", async () => {
  const cases = [
    ['() => state.get("a")', false],
    ['() => new TextEncoder().encode(new URL("a:b").href + performance.now())', false],
    ['async () => ""', true],
    ['() => new Blob([]).text()', true],
    ['() => fetch("https://a.example")', true],
  ];
  for (const [body, isAsync] of cases) {
    const { exported, imports } = await bundled(body);
    assert.equal(exported, `shardloom:shard/${isAsync ? "async-" : ""}handler@0.1.0`, body);
    assert.equal(imports.includes("wasi:http/client@0.3.0"), body.includes("fetch"), body);
    assert.equal(imports.some((name) => name.endsWith("@0.3.0")), isAsync, body);
  }
});

test("importing a WebAssembly module fails with its reason", async () => {
  await assert.rejects(bundled('() => require("./add.wasm")'), /cannot import .*add\.wasm, because the JavaScript engine has no WebAssembly/);
});

test("a global is bundled however it is reached, and not for a local of the same name", async () => {
  const cases = [
    ["() => typeof Blob", true],
    ["() => globalThis?.Blob", true],
    ['() => self["Blob"]', true],
    ['() => "Blob" in globalThis', true],
    ["() => { const { Blob: B } = globalThis; return B; }", true],
    ["() => { const g = typeof window === 'object' ? window : globalThis; return g.Blob; }", true],
    ["(Blob) => Blob.Blob + 'Blob'", false],
  ];
  for (const [body, expected] of cases) assert.equal((await bundled(body)).script.includes("the parts of a Blob"), expected, body);
});

test("instrumented code computes the same, and keeps its lines", async () => {
  const script = `(async function () {
    const seen = [], twice = async x => ({ x: (await x, 2 * x) }), same = async()=>await(0);
    async function* count() { try { yield 1; yield await 2; } finally { seen.push("closed"); } }
    outer: for await (const a of count()) for await (const b of count()) { if (b > a) continue outer; seen.push([a, b]); }
    if (seen.length) for await (const a of [3]) seen.push(a); else seen.push("else");
    try { await Promise.reject({ code: 4 }); } catch ({ code }) { seen.push(await code); } finally { seen.push(5); }
    class A { static async m({ a = async () => 6 } = {}) { return(await a()); } }
    return seen.push(await twice(1), await same(), await A.m(), await new Promise((go) => go(7))), JSON.stringify(seen);
  })()`;
  const first = (value) => value;
  const second = (_, value) => value;
  const __shardloomHooks = { context: {}, resume: second, caught: second, rejected: first, returned: first, created: first };
  const { script: instrumented, columnOf } = instrument(script);
  assert.equal(await runInNewContext(instrumented, { __shardloomHooks }), await runInNewContext(script));
  const [before, after] = [script, instrumented].map((text) => text.split("\n")[5]);
  assert.equal(columnOf(5, before.indexOf("seen.push(5)")), after.indexOf("seen.push(5)"));
});

test("every Shardloom interface with a string parameter has a complete wrapper", async () => {
  const wit = new URL("../../../wit/", import.meta.url);
  const found = {};
  for (const file of (await readdir(wit)).filter((name) => name.endsWith(".wit"))) {
    const source = (await readFile(new URL(file, wit), "utf8")).replace(/\/\/.*/g, "");
    for (const [, name, body] of source.matchAll(/^interface (\S+) \{([^]*?)^\}/gm)) {
      if (/func\([^)]*\bstring\b/.test(body)) found[`shardloom:shard/${name}@0.1.0`] = body.match(/[\w-]+(?=: func)/g);
    }
  }
  // `src/sql` repairs its own strings, which is faster. `sql/cases.js` checks that on a node.
  delete found["shardloom:shard/sql@0.1.0"];
  assert.deepEqual(found, Object.fromEntries(Object.entries(STRING_IMPORTS).filter(([name]) => name.startsWith("shardloom:"))));
});
