// The web globals of shard functions. The build injects them into every module, so their own modules form a cycle.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const here = (path) => fileURLToPath(new URL(path, import.meta.url));

const CONDITIONS = {
  clone: "structuredClone(new Map([[1, 2]])).get(1) === 2",
  text: 'new TextDecoder().decode(new TextEncoder().encode("é").subarray(1)) === "\\ufffd"',
  url: 'new URL("HTTP://a/b/../?c=%ff").searchParams.keys().next().value === "c"',
};

for (const names of [[], ["text"], ["url"], ["text", "clone", "url"]]) {
  test(`a shard function gets the globals that it uses: ${names.join(", ") || "none"}`, async (context) => {
    const project = await mkdtemp(join(tmpdir(), "shardloom-"));
    context.after(() => rm(project, { recursive: true }));
    const checks = names.map((name) => `if (!(${CONDITIONS[name]})) throw new Error("wrong result: ${name}");`);
    await writeFile(join(project, "shard.js"), `${checks.join("\n")}\nexport const shardOf = () => 0;\n`);
    const options = ["--world", "shard-function", "--wit", here("../../../wit"), "--out", "shard.wasm"];
    await promisify(execFile)(process.execPath, [here("../bin/componentize-placement.js"), "shard.js", ...options], { cwd: project });
    const component = await readFile(join(project, "shard.wasm"));
    assert.deepEqual([component.includes("Invalid scheme"), component.includes("windows-1252")], [names.includes("url"), names.length > 0]);
  });
}
