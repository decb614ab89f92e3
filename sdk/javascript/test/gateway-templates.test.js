// The tests and types of the templates that have a gateway, with the SDK's packages instead of an `npm install`.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const PACKAGES = fileURLToPath(new URL("../node_modules", import.meta.url));

function run(cwd, program, ...words) {
  // With this variable, a nested test runner would report to the outer one instead of failing.
  const { status, stdout, stderr } = spawnSync(program, words, { cwd, encoding: "utf8", env: { ...process.env, NODE_TEST_CONTEXT: undefined } });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

/** Adds the guide's class, routes and test to an app project. */
function followGuide(project) {
  const guide = readFileSync(new URL("../../../docs/guides/gateways.md", import.meta.url), "utf8");
  const [likes, callRoute, feedRoute, , routeTest] = Array.from(guide.matchAll(/```(?:ts|typescript)\n([^]*?)```/g), ([, source]) => source);
  mkdirSync(join(project, "likes"));
  writeFileSync(join(project, "likes/handler.ts"), likes);
  const manifest = join(project, "shardloom.toml");
  writeFileSync(manifest, readFileSync(manifest, "utf8").replace("workloads = [", 'workloads = ["likes", '));
  appendFileSync(join(project, "handler.ts"), callRoute + feedRoute);
  appendFileSync(join(project, "handler.test.ts"), routeTest);
}

for (const [language, template] of [["ts", "app"], ["ts", "chat"], ["js", "chat"]]) {
  test(`a new ${template} project in ${language} passes its tests`, (t) => {
    const directory = mkdtempSync(join(tmpdir(), "shardloom-"));
    t.after(() => rmSync(directory, { recursive: true }));
    const project = join(directory, "site");
    run(directory, process.env.SHARDLOOM_BIN || "shardloom", "new", "site", "--lang", language, "--template", template);
    mkdirSync(join(project, "node_modules/@shardloom"), { recursive: true });
    for (const name of ["guest", "client"]) symlinkSync(join(project, `shardloom-${name}`), join(project, "node_modules/@shardloom", name));
    for (const name of readdirSync(PACKAGES).filter((name) => !name.startsWith("."))) symlinkSync(join(PACKAGES, name), join(project, "node_modules", name));
    if (template === "app") followGuide(project);
    assert.match(run(project, "npm", "test"), /pass [1-9]/);
    if (language === "ts") run(project, join(PACKAGES, ".bin/tsc"));
  });
}
