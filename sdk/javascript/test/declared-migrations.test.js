// The migrations that the build finds in a handler. `tests/packages` checks the section in built components.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";

import { survey } from "../bin/bundle.js";

const IMPORTS = `import { config, Durable, serve } from "@shardloom/guest";
  import * as http from "@shardloom/guest/http";
  import { database } from "@shardloom/guest/sql";
  import { Workflow } from "@shardloom/guest/workflow";`;

const project = mkdtempSync(join(tmpdir(), "shardloom-"));
after(() => rmSync(project, { recursive: true }));

/** @param {string} source */
function surveyed(source) {
  writeFileSync(join(project, "handler.ts"), IMPORTS + source);
  return survey(join(project, "handler.ts"), false);
}

/** @type {(argument: string, members?: string) => string} */
const classWith = (argument, members = "") => `export default class Items extends Durable { sql = database(this, ${argument}); ${members} }`;

const KNOWN = {
  "a class field": `const LIST = ["a"]; ${classWith("LIST", "size() { return LIST.length; }")}`,
  "a workflow": 'export default class Job extends Workflow { sql = database(this, ["a"]); }',
  "a shard handler": 'const sql = database(["a"]); export const handler = serve(() => sql);',
  "an HTTP component": 'const sql = database(["a"]); export const handler = http.serve(() => sql);',
  "a deferred module": `const url = config("URL").trim(); ${classWith('["a"]', "url = url;")}`,
  "a computed list": `const trim = (text) => text.trim(); ${classWith('[" a "].map(trim)', "name = trim(this.key);")}`,
  "equal lists": classWith('["a"]', 'plain = database(this); open() { return database(["a"]); }'),
};

const UNKNOWN = {
  "the key": classWith('this?.key === "x" ? ["b"] : ["a"]'),
  "the configuration": `const LIST = process.env.PLAN === "x" ? ["b"] : ["a"]; ${classWith("LIST")}`,
  "the clock": classWith("[`${Date.now()}`]"),
  "a conditional push": `const LIST = ["a"]; if (config("X")) LIST.push("b"); ${classWith("LIST")}`,
  "a reassignment": `let script = "a"; ${classWith("[script]", "set(to) { ({ script } = to); }")}`,
  "a function that exposes it": `const LIST = ["a"], list = () => LIST; ${classWith("list()", 'add() { list().push("b"); }')}`,
  "a parameter that shadows a constant": `const LIST = ["a"]; ${classWith("LIST", "open(LIST) { database(LIST); }")}`,
  "the method": classWith('["a"]', 'open() { database(["b"]); }'),
  "an indirect call": classWith('["a"]', 'others = [["b"]].map(database);'),
};

for (const [name, source] of Object.entries(KNOWN)) {
  test(`finds the migrations of ${name}`, async () => {
    const { migrations, notes } = await surveyed(source);
    assert.deepEqual(notes, []);
    assert.equal(JSON.stringify(migrations), '[{"name":"migrations[0]","script":"a"}]');
  });
}

for (const [name, source] of Object.entries(UNKNOWN)) {
  test(`omits a list that depends on ${name}`, async () => {
    const { migrations, notes } = await surveyed(source);
    assert.equal(migrations, undefined);
    assert.match(notes.join(), /migrations cannot be checked/);
  });
}

test("SQL without migrations has neither a list nor a note", async () => {
  const { migrations, notes } = await surveyed(classWith(""));
  assert.deepEqual([migrations, notes], [undefined, []]);
});
