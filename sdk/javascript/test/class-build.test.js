// The build of a class: its export, its imports and its declared settings.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";

import { SDK, survey } from "../bin/bundle.js";
import { unusedMethods } from "../bin/class-settings.js";
import { handlerOf } from "../src/entry/exported.js";
import { Durable } from "../src/index.js";

const project = mkdtempSync(join(tmpdir(), "shardloom-"));
after(() => rmSync(project, { recursive: true }));

function sourceWith(members, top = "") {
  const path = join(project, "handler.js");
  writeFileSync(path, `import { call, config, Durable, internal, query } from "@shardloom/guest";\n${top}\nexport default class Room extends Durable { ${members} }\n`);
  return path;
}

test("a class gets only the export and the interfaces that it needs", async () => {
  const cases = [
    ['@query a() { return this.state.get("a"); }', "handler", []],
    ["@call async a() {}", "async-handler", []],
    ['@call a() { this.timer("a", 1).a(); this.erase(); }', "handler", ["calendar", "erasure", "timers"]],
    ['@call a() { this.send("b").a(); this.query("b").a(); }', "handler", ["questions"]],
    ['onConnect() { this.publish("a"); }', "handler", ["binary-feed", "feed", "sockets"]],
  ];
  for (const [members, exported, optional] of cases) {
    const bundled = await (await survey(sourceWith(members), false)).bundle("built");
    const own = bundled.imports.flatMap((name) => /^shardloom:shard\/(.*)@/.exec(name)?.[1] ?? []);
    // Every class can answer `step.call`, which needs `messages` and `transaction`.
    assert.deepEqual([bundled.exported, own.sort()], [[`shardloom:shard/${exported}@0.1.0`], ["expiry", "messages", "ranges", "store", "transaction", ...optional].sort()], members);
  }
});

test("the component declares the settings of its class, even if top-level code needs the deployment", async () => {
  const members = `static settings = { resident: true, timeout: TIMEOUT, limits: { deadline_ms: 2000 } };
    @query view() { return host; } @internal remind() {} @call({ interrupts: true }) stop() {} forgotten() {}`;
  for (const host of ['"a"', 'new URL(config("URL")).host']) {
    const output = join(project, "handler.wasm");
    const source = sourceWith(members, `const host = ${host}, TIMEOUT = 15 + "m";`);
    const { stderr } = await promisify(execFile)(process.execPath, [join(SDK, "bin/componentize.js"), source, "--out", output, "--minify"]);
    assert.match(stderr, /forgotten is never called: put @call/);
    const component = readFileSync(output, "latin1");
    assert.ok(component.includes('shardloom-methods["view","remind","stop"]'));
    assert.deepEqual(JSON.parse(component.split("\x12shardloom-settings").at(-1)), {
      state_scope: "object",
      read_only: ["view"],
      host_only: ["remind"],
      interrupting: ["stop"],
      resident: true,
      timeout_ms: 900_000,
      limits: { deadline_ms: 2000 },
    });
  }
});

test("a helper that is called gets no note", () => {
  assert.deepEqual(unusedMethods({ name: "Room", helpers: ["größe", "$b"] }, 'this.größe(); this["$b"]()'), []);
});

test("a wrong export names the fix", () => {
  class Room extends Durable {}
  assert.throws(() => handlerOf({ Room }), /write `export default class Room`/);
  assert.throws(() => handlerOf({ default: class {} }), /export default class Name extends Durable/);
});
