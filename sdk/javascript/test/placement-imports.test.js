// The imports for pools, which nodes of 0.2.0 lack. A component has them only if its code uses them.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const here = (path) => fileURLToPath(new URL(path, import.meta.url));

/** Builds a source with a script in `bin`, and returns the component. */
async function build(context, script, source, options = []) {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  await writeFile(join(project, "pool.js"), source);
  const values = [here(`../bin/${script}`), "pool.js", ...options, "--wit", here("../../../wit"), "--out", "out.wasm"];
  await promisify(execFile)(process.execPath, values, { cwd: project });
  return readFile(join(project, "out.wasm"));
}

for (const field of ["pool", "weight"]) {
  test(`a weigher imports shard-pools only to read pools: ${field}`, async (context) => {
    const source = `// Ignores the pool.\nexport const weigh = (shards) => shards.map((shard) => String(shard.${field}).length);`;
    const component = await build(context, "componentize-placement.js", source, ["--world", "shard-weigher-v2"]);
    assert.equal(component.includes("shardloom:shard/shard-pools@"), field === "pool");
  });
}

for (const name of ["placement", "place"]) {
  test(`a class imports placement only to call it: ${name}`, async (context) => {
    const source = `import { call, Durable, ${name} } from "@shardloom/guest";
      export default class Probe extends Durable { @call read() { return JSON.stringify(${name}()); } }`;
    const component = await build(context, "componentize.js", source);
    assert.equal(component.includes("shardloom:shard/placement@"), name === "placement");
  });
}
