// The translation of Wrangler projects. `tests/durable-objects` runs the results.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { parse, stringify } from "smol-toml";

import { generateProject } from "../bin/wrangler/project.js";

const SCRATCH = mkdtempSync(join(tmpdir(), "shardloom-wrangler-"));
after(() => rmSync(SCRATCH, { recursive: true }));

const WORKER = 'import { DurableObject } from "cloudflare:workers"; export class Room extends DurableObject {} export default { fetch() {} };';
const withClass = (name) => ({ durable_objects: { bindings: [{ name: "ROOMS", class_name: name }] }, migrations: [{ tag: "v1", new_sqlite_classes: [name] }] });
const CONFIG = { name: "chat", main: "src/worker.js", compatibility_date: "2026-01-01", vars: { TITLE: "Café", SIZES: [1] }, ...withClass("Room") };

class Project {
  root = mkdtempSync(join(SCRATCH, "my project-"));
  output = join(this.root, ".shardloom/wrangler");
  env = { ...process.env };

  constructor(fields, files) {
    mkdirSync(this.output, { recursive: true });
    this.write(fields, files);
  }

  write(fields = {}, files = {}) {
    for (const [name, content] of Object.entries({ "wrangler.jsonc": JSON.stringify({ ...CONFIG, ...fields }), "src/worker.js": WORKER, ...files })) {
      mkdirSync(dirname(join(this.root, name)), { recursive: true });
      if (content !== undefined) writeFileSync(join(this.root, name), content);
    }
  }

  generate(flagConfig) {
    return generateProject(this.root, this.output, flagConfig);
  }

  #run(script, ...args) {
    return spawnSync(process.execPath, [fileURLToPath(new URL(`../bin/${script}`, import.meta.url)), ...args], { cwd: this.output, env: this.env, encoding: "utf8" });
  }

  translate() {
    return this.#run("wrangler-project.js", this.root);
  }

  buildObjects() {
    assert.equal(this.translate().status, 0);
    return this.#run("componentize.js", "objects/handler.js", "--out", "objects.wasm");
  }
}

test("deploy options go to the workloads that they concern", () => {
  const deploy = { hosts: ["chat.example"], history: "1h", grants: ["http:api.example"], limits: { state_bytes: 5 } };
  const assets = { directory: "dist", not_found_handling: "single-page-application", run_worker_first: ["/api/*"] };
  const { files } = new Project({ assets }, { "dist/index.html": "", "shardloom.toml": stringify({ deploy }) }).generate();
  const [worker, objects] = [parse(files["shardloom.toml"]), parse(files["objects/shardloom.toml"])];
  const summary = ({ name, deploy }) => [name, deploy.hosts, deploy.callers, deploy.history, deploy.grants, deploy.limits.state_bytes, deploy.config.TITLE];
  assert.deepEqual(summary(worker), ["chat", deploy.hosts, undefined, undefined, deploy.grants, undefined, "Café"]);
  assert.deepEqual(summary(objects), ["chat-objects", undefined, "token", "1h", deploy.grants, 5, "Café"]);
  assert.deepEqual({ ...worker.gateway }, { assets: "../../dist", fallback: "index.html", workloads: ["objects"] });
});

test("an override must have its variable's type", () => {
  const vars = { BOOLEAN: true, NUMBER: 1, ARRAY: [], OBJECT: {}, STRING: "", NULL: null };
  const overrides = { BOOLEAN: ["False", " TRUE\n"], NUMBER: ["0", "-1.5"], ARRAY: ["[1]"], OBJECT: ['{"a":1}'], STRING: ["no", "", "null", "1,5", '"1"', "{a:1}"] };
  for (const name of Object.keys(vars)) {
    for (const text of Object.values(overrides).flat()) {
      const config = { [name]: text };
      const byFlag = () => new Project({ vars }).generate(config);
      const byFile = () => new Project({ vars }, { "shardloom.toml": stringify({ deploy: { config } }) }).generate();
      const isValid = name === "STRING" || name === "NULL" || overrides[name].includes(text);
      for (const generate of [byFlag, byFile]) {
        if (isValid) assert.doesNotThrow(generate);
        else assert.throws(generate, new RegExp(`overrides ${name} must be`), `${name}=${text}`);
      }
    }
  }
});

test("a flag cannot take the name of a binding", () => {
  assert.throws(() => new Project().generate({ ROOMS: "3" }), /ROOMS.* is the name of several variables or bindings/);
});

test("every format and encoding gives the same project", () => {
  const expected = new Project().generate();
  const json = `// A comment.\n${JSON.stringify(CONFIG, null, 2).slice(0, -1)},}`;
  for (const [name, text] of Object.entries({ "wrangler.toml": stringify(CONFIG), "wrangler.json": json, "wrangler.jsonc": json })) {
    const windows = `\ufeff${text.replaceAll("\n", "\r\n")}`;
    for (const content of [text, windows, Buffer.from(windows, "utf16le"), Buffer.from(windows, "utf16le").swap16()]) {
      assert.deepEqual(new Project({}, { "wrangler.jsonc": undefined, [name]: content }).generate(), expected);
    }
  }
});

test("mistakes and unsupported fields fail by name", () => {
  const site = { "dist/admin/index.html": "" };
  const cases = [
    [/both wrangler.toml and wrangler.jsonc/, {}, { "wrangler.toml": "" }],
    [/wrangler.jsonc: CommaExpected in line 2/, {}, { "wrangler.jsonc": '{ "a": 1\n"b": 2 }' }],
    [/save the file as UTF-8/, {}, { "wrangler.jsonc": Buffer.from(JSON.stringify(CONFIG), "latin1") }],
    [/shardloom.toml: hosts is not supported/, {}, { "shardloom.toml": "hosts = []" }],
    [/deploy.resident is not supported/, {}, { "shardloom.toml": "[deploy]\nresident = false" }],
    [/main is .*index.js, which is not a file/, { main: "index.js" }],
    [/name must start with a letter/, { name: "My_App" }],
    [/durable_object is not supported/, { durable_object: CONFIG.durable_objects }],
    [/kv_namespaces \(CACHE\) is not supported.*\n.*triggers is not/, { kv_namespaces: [{ binding: "CACHE" }], triggers: { crons: ["* * * * *"] } }],
    [/not supported: python_workers/, { compatibility_flags: ["nodejs_compat", "python_workers"] }],
    [/migrations must be an array/, { migrations: CONFIG.migrations[0] }],
    [/migrations\[0\].renamed_classes is not supported/, { migrations: [{ renamed_classes: [{ from: "Hall", to: "Room" }] }] }],
    [/class_name is Hall, which no migration creates/, { durable_objects: withClass("Hall").durable_objects }],
    [/script_name is not supported/, { durable_objects: { bindings: [{ name: "ROOMS", class_name: "Room", script_name: "other" }] } }],
    [/ROOMS is the name of several/, { vars: { ROOMS: "3" } }],
    [/dist does not exist/, { assets: { directory: "dist" } }],
    [/admin.index.html would be served without the Worker/, { assets: { directory: "dist", run_worker_first: ["/admin"] } }, site],
    [/\.assetsignore is not supported/, { assets: { directory: "dist" } }, { "dist/.assetsignore": "secret.txt" }],
  ];
  for (const [message, fields, files] of cases) assert.throws(() => new Project(fields, files).generate(), message);
});

test("fields and files without an effect get a note", () => {
  const fields = { observability: { enabled: true }, routes: ["chat.example/*"], r2_buckets: [{ binding: "FILES" }], assets: { directory: "dist" } };
  const { notes } = new Project(fields, { ".dev.vars": "KEY=1", "dist/about.html": "", "shardloom.toml": "[deploy]\nallow_missing_imports = true" }).generate();
  assert.match(notes.join("\n"), /\.dev\.vars.*observability.*routes.*FILES will throw.*about.html/s);
});

test("the selection of another configuration is reported", () => {
  const project = new Project({}, { ".wrangler/deploy/config.json": "{}" });
  assert.match(project.translate().stderr, /deploy.config.json is not read/);
  project.env.CLOUDFLARE_ENV = "staging";
  const { status, stderr } = project.translate();
  assert.equal(status, 1);
  assert.match(stderr, /CLOUDFLARE_ENV selects staging/);
});

test("an environment that is selected in a file fails the build", () => {
  const contents = [
    "CLOUDFLARE_ENV=staging",
    '\ufeffCLOUDFLARE_ENV="staging"\r\n',
    "# Wrangler\n\n  export CLOUDFLARE_ENV = staging # for now\n",
    "EMPTY=\n  \nCLOUDFLARE_ENV='staging'\n",
    "EMPTY=\rCLOUDFLARE_ENV=staging\r",
    Buffer.from("\ufeffCLOUDFLARE_ENV=staging\r\n", "utf16le"),
  ];
  for (const file of [".env", ".env.local"]) {
    for (const content of contents) {
      const { status, stderr } = new Project({}, { [file]: content }).translate();
      assert.equal(status, 1, `${content}`);
      assert.ok(stderr.startsWith(`CLOUDFLARE_ENV in ${file} selects staging,`), stderr);
    }
  }
  assert.match(new Project({}, { ".env": Buffer.from("CITY=Köln", "latin1") }).translate().stderr, /\.env is not valid UTF-8/);
  const unselected = [{ ".env": "# CLOUDFLARE_ENV=staging\n" }, { ".env/pyvenv.cfg": "" }, { ".env": contents[0], ".env.local": "CLOUDFLARE_ENV=\n" }];
  for (const files of unselected) assert.equal(new Project({}, files).translate().status, 0);
});

test("line endings do not change a multi-line string", () => {
  const text = '[deploy.config]\nBANNER = """\na\nb"""\n';
  const [unix, windows] = [text, text.replaceAll("\n", "\r\n")].map((content) => new Project({}, { "shardloom.toml": content }).generate());
  assert.equal(windows.files["shardloom.toml"], unix.files["shardloom.toml"]);
});

test("classes can be declared in exports", () => {
  const declare = (state) => new Project({ migrations: undefined, exports: { Room: { type: "durable-object", storage: "sqlite", state } } }).generate();
  assert.deepEqual(declare(undefined), new Project().generate());
  assert.throws(() => declare("renamed"), /exports.Room.state "renamed" is not supported/);
});

test("a repeated run rewrites nothing", () => {
  const project = new Project();
  const times = () => Object.keys(project.generate().files).map((name) => statSync(join(project.output, name)).mtimeMs);
  project.translate();
  const before = times();
  assert.equal(project.translate().status, 0);
  assert.deepEqual(times(), before);
});

test("a class that is renamed everywhere fails until its objects are abandoned", () => {
  const project = new Project();
  project.translate();
  project.write(withClass("Hall"));
  for (const { status, stderr } of [project.translate(), project.translate()]) {
    assert.equal(status, 1);
    assert.match(stderr, /no longer has the class Room/);
  }
  project.write({ ...withClass("Hall"), migrations: [{ new_sqlite_classes: ["Hall"], deleted_classes: ["Room"] }] });
  assert.match(project.generate().notes[0], /erases no data/);
});

test("a missing class, module or export fails the build", () => {
  const source = 'import { connect } from "cloudflare:sockets"; connect();';
  assert.match(new Project({}, { "src/worker.js": WORKER + source }).buildObjects().stderr, /does not support the module cloudflare:sockets/);
  const { stderr } = new Project(withClass("Hall"), { "src/worker.js": `${WORKER} import { withEnv } from "cloudflare:workers"; withEnv();` }).buildObjects();
  assert.match(stderr, /for import "Hall"/);
  assert.match(stderr, /for import "withEnv"/);
});

test("a project builds with aliases, definitions, text and data", () => {
  const source = `import page from "./page.html"; import data from "./logo.png"; import one from "aliased";
    if ([page, data.byteLength, one, VERSION, WebSocket.OPEN].join() !== "<p>,3,1,7,1") throw new Error("wrong value");`;
  const fields = { alias: { aliased: "./one.js" }, define: { VERSION: "7" }, rules: [{ type: "Data", globs: ["**/*.png"] }] };
  const files = { "src/worker.js": WORKER + source, "src/page.html": "<p>", "src/logo.png": "png", "one.js": "export default 1;" };
  const { status, stderr } = new Project(fields, files).buildObjects();
  assert.equal(status, 0, stderr);
});
