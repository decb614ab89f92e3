// The build and the handler tests decode a project's text files in the same way.

import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";

import { survey } from "../bin/bundle.js";
import { projectTimeout } from "../testing/project.js";

const TEXT = "INSERT INTO cities VALUES ('Zürich')";
const HANDLER = `import { serve } from "@shardloom/guest";
import text from "./seed.sql";
export default serve(() => text);
`;

async function projectWith(context, bytes) {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  await writeFile(join(project, "handler.js"), HANDLER);
  await writeFile(join(project, "seed.sql"), bytes);
  return {
    build: async () => (await (await survey(join(project, "handler.js"), false)).bundle("built")).script,
    load: async () => (await import(pathToFileURL(join(project, "seed.sql")).href)).default,
  };
}

test("every Unicode encoding gives the same text", async (context) => {
  const marked = (encoding) => Buffer.from(`\ufeff${TEXT}`, encoding);
  for (const bytes of [Buffer.from(TEXT), marked("utf8"), marked("utf16le"), marked("utf16le").swap16()]) {
    const project = await projectWith(context, bytes);
    assert.match(await project.build(), /"INSERT INTO cities VALUES \('Z(ü|\\xFC)rich'\)"/);
    assert.equal(await project.load(), TEXT);
  }
});

test("the project's settings can be in UTF-16", async (context) => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  await writeFile(join(project, "shardloom.toml"), '\ufeff[deploy]\r\ntimeout = "5m"\r\n', "utf16le");
  assert.equal(projectTimeout(project), "5m");
});

test("a package.json can have a byte order mark, and an invalid one is rejected by name", async (context) => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  await writeFile(join(project, "handler.js"), 'export { isAscii as handler } from "buffer";');
  const build = async (manifest) => {
    await writeFile(join(project, "package.json"), manifest);
    return (await survey(join(project, "handler.js"), false)).code;
  };
  assert.match(await build('\ufeff{ "name": "shop" }'), /isAscii/);
  await assert.rejects(build('{ "name": "shop", }'), /package\.json is not valid JSON/);
});

test("a file in another encoding is rejected by name", async (context) => {
  const project = await projectWith(context, Buffer.from(TEXT, "latin1"));
  await assert.rejects(project.build(), /seed\.sql is not valid UTF-8/);
  await assert.rejects(project.load(), /seed\.sql is not valid UTF-8/);
});

test("a source file in another encoding keeps its text or is rejected", async (context) => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  const build = async (start, encoding) => {
    await writeFile(join(project, "handler.ts"), `${start}\nexport const handler = { handle: (): string => city };`, encoding);
    return (await survey(join(project, "handler.ts"), false)).code;
  };
  assert.match(await build('\ufeffconst city = "Zürich";', "utf16le"), /Z(ü|\\xFC)rich/);
  await assert.rejects(build('const city = "Zürich";', "latin1"), /handler\.ts is not valid UTF-8/);
});
