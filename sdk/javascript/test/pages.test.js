// The TypeScript of the SDK's README and of new projects. `manual.test.js` covers the manual.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

const SDK = fileURLToPath(new URL("..", import.meta.url));
const project = mkdtempSync(join(tmpdir(), "shardloom-"));

for (const [name, page] of [["sdk", "README.md"], ["classes", "../../docs/guides/classes.md"]]) {
  const samples = [...readFileSync(join(SDK, page), "utf8").matchAll(/```ts\n([^]*?)```/g)];
  assert.ok(samples.length > 0, `${page} shows no TypeScript`);
  samples.forEach(([, source], at) => writeFileSync(join(project, `${name}-${at}.ts`), source));
}

after(() => rmSync(project, { recursive: true, force: true }));

test("the types of all samples and of new projects check", () => {
  for (const name of ["typescript", "typescript-http"]) cpSync(join(SDK, "../templates", name), join(project, name), { recursive: true });
  cpSync(join(SDK, "../templates/typescript/tsconfig.json"), join(project, "tsconfig.json"));
  mkdirSync(join(project, "node_modules/@shardloom"), { recursive: true });
  symlinkSync(SDK, join(project, "node_modules/@shardloom/guest"));
  symlinkSync(join(SDK, "node_modules/@types"), join(project, "node_modules/@types"));
  for (const directory of [project, SDK]) {
    const { status, stdout } = spawnSync(join(SDK, "node_modules/.bin/tsc"), ["--project", directory], { encoding: "utf8" });
    assert.equal(status, 0, stdout);
  }
});

test("the tests of new projects pass", () => {
  for (const name of ["javascript", "javascript-sql", "typescript", "typescript-http"]) {
    const words = ["--import", join(SDK, "testing/register.js"), `handler.test.${name.startsWith("java") ? "js" : "ts"}`];
    const { status, stdout, stderr } = spawnSync(process.execPath, words, { cwd: join(SDK, "../templates", name), encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
  }
});
