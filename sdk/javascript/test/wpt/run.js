// Runs web-platform-tests on a node, and prints the pass rate of each area.
//
//     node test/wpt/run.js CHECKOUT [AREA...] [--verbose] [--no-deploy]
//
// An area is a directory or a file of the checkout. SHARDLOOM_SERVER names the node, and SHARDLOOM_BIN the binary.

import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

const AREAS = ["url", "encoding", "streams", "fetch/api/headers", "fetch/api/request", "fetch/api/response", "fetch/api/body", "xhr/formdata", "FileAPI/blob", "FileAPI/file"];
/** Files that test proposals, or that need the IDL parser or a browser's garbage collector or frames. */
const SKIPPED = /tentative|owning-type|idlharness|garbage-collection|blob-realm/;
/** Matches files that need the server of the web-platform-tests. */
const NEEDS_SERVER = /\.py\b|\.asis\b|get_host_info|XMLHttpRequest|RESOURCES_DIR \+|request-cache\.js|send-file-formdata-helper|decoding-helpers|BLOCKED_PORTS/;
/** Milliseconds after which the unfinished subtests of a file count as failed. */
const FILE_TIMEOUT_MS = 60_000;
const WORKLOAD = "wpt";

const { values, positionals } = parseArgs({ allowPositionals: true, options: { verbose: { type: "boolean" }, "no-deploy": { type: "boolean" } } });
const [root, ...areas] = positionals;
const server = process.env.SHARDLOOM_SERVER;
if (!root || !server) throw new Error("usage: SHARDLOOM_SERVER=URL node test/wpt/run.js CHECKOUT [AREA...] [--verbose] [--no-deploy]");

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const read = (path) => readFileSync(path, "utf8");

function deploy() {
  const directory = mkdtempSync(join(tmpdir(), "shardloom-"));
  try {
    const component = join(directory, "wpt.wasm");
    execFileSync(process.execPath, [here("../../bin/componentize.js"), here("harness.js"), "--out", component], { stdio: ["ignore", "ignore", "inherit"] });
    // The grant is for a name that never resolves: the tests send no requests.
    const flags = ["--name", WORKLOAD, "--grant", "http:wpt.invalid", "--timeout", "2m", "--limit", "deadline_ms=60000", "--limit", "memory_bytes=268435456"];
    execFileSync(process.env.SHARDLOOM_BIN || "shardloom", ["deploy", component, ...flags], { stdio: ["ignore", "ignore", "inherit"] });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function filesOf(area) {
  const path = join(root, area);
  const all = statSync(path).isDirectory() ? readdirSync(path, { recursive: true }).map((name) => join(path, name)) : [path];
  return all.filter((file) => file.endsWith(".any.js")).sort();
}

async function run(file) {
  const source = read(file);
  const locate = (path) => join(path.startsWith("/") ? root : dirname(file), path);
  const included = Array.from(source.matchAll(/^\/\/ META: script=(.*)/gm), ([, path]) => locate(path.trim()));
  const missing = included.find((path) => !existsSync(path));
  if (missing) return { results: [], error: `${missing} is missing` };
  const scripts = [...included.map(read), source];
  const data = Array.from(scripts.join("").matchAll(/["']([\w./-]+\.(?:json|txt))["']/g), ([, path]) => path).filter((path) => existsSync(locate(path)));
  const body = JSON.stringify({
    harness: read(join(root, "resources/testharness.js")),
    scripts,
    resources: Object.fromEntries(data.map((path) => [path, read(locate(path))])),
    title: relative(root, file),
    timeout: FILE_TIMEOUT_MS,
  });
  const response = await fetch(`${server}/v1/call/${WORKLOAD}/key`, { method: "POST", body });
  return response.ok ? response.json() : { results: [], error: await response.text() };
}

if (!values["no-deploy"]) deploy();
const rows = [];
for (const area of areas.length > 0 ? areas : AREAS) {
  const row = { area, files: 0, skipped: 0, incomplete: 0, subtests: 0, passed: 0 };
  for (const file of filesOf(area)) {
    if (SKIPPED.test(file) || NEEDS_SERVER.test(read(file))) {
      row.skipped++;
      continue;
    }
    const { results, error } = await run(file);
    const failures = results.filter(({ passed }) => !passed);
    row.files++;
    row.subtests += results.length;
    row.passed += results.length - failures.length;
    if (error) row.incomplete++;
    if (error || failures.length > 0) console.log(`${relative(root, file)}: ${failures.length} of ${results.length} failed${error ? `, incomplete: ${error}` : ""}`);
    if (values.verbose) for (const { name, message } of failures) console.log(`    ${JSON.stringify(name)}: ${JSON.stringify(message)}`);
  }
  rows.push({ ...row, rate: `${((100 * row.passed) / row.subtests).toFixed(1)}%` });
}
console.table(rows);
