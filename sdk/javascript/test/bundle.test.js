// The build's decisions before it compiles: the exports and the globals.

import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

import { survey } from "../bin/bundle.js";

const bundled = (body) => bundleOf(`import { serve, state } from "@shardloom/guest";\nexport default serve(${body});\n`);

async function bundleOf(source) {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    await writeFile(join(project, "handler.js"), source);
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
    assert.deepEqual(exported, [`shardloom:shard/${isAsync ? "async-" : ""}handler@0.1.0`], body);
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

test("an HTTP component has the buffered export, unless it wraps its wasi:http handler", async () => {
  const imports = 'import { serve } from "@shardloom/guest/http"; import { serveFetch } from "@shardloom/guest/fetch";';
  const cases = [
    ["export default { fetch: () => new Response() };", true],
    [`${imports} export const handler = serve(() => "");`, true],
    [`${imports} export default serveFetch(() => new Response());`, true],
    [`${imports} const inner = serve(() => ""); export const handler = { ...inner, handle: (request) => inner.handle(request) };`, false],
  ];
  for (const [source, isBuffered] of cases) {
    assert.equal((await bundleOf(source)).exported.includes("shardloom:shard/http-handler@0.1.0"), isBuffered, source);
  }
});
