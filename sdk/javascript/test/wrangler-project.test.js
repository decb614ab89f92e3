// The translation of Wrangler projects. `tests/durable-objects` runs the results.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { runInNewContext } from "node:vm";

import { transformSync } from "esbuild";
import { parse, stringify } from "smol-toml";

import { readIgnoreFile } from "../bin/wrangler/ignore-file.js";
import { withoutNeedlessNames } from "../bin/wrangler/kept-names.js";
import { generateProject } from "../bin/wrangler/project.js";
import { randomOf } from "./random.js";

const SCRATCH = mkdtempSync(join(tmpdir(), "shardloom-wrangler-"));
after(() => rmSync(SCRATCH, { recursive: true }));

const WORKER = 'import { DurableObject } from "cloudflare:workers"; export class Room extends DurableObject {} export default { fetch() {} };';
const withClass = (name) => ({ durable_objects: { bindings: [{ name: "ROOMS", class_name: name }] }, migrations: [{ tag: "v1", new_sqlite_classes: [name] }] });
const CONFIG = { name: "chat", main: "src/worker.js", compatibility_date: "2026-01-01", vars: { TITLE: "Café", SIZES: [1] }, ...withClass("Room") };

/** Returns the files of a project that Cloudflare's Vite plugin has built. */
function viteOutput(fields) {
  const generated = {
    ...CONFIG,
    configPath: "/chat/wrangler.jsonc",
    userConfigPath: "/chat/wrangler.jsonc",
    topLevelName: "chat",
    definedEnvironments: ["staging"],
    legacy_env: true,
    main: "index.js",
    no_bundle: true,
    rules: [{ type: "ESModule", globs: ["**/*.js", "**/*.mjs"] }],
    assets: { directory: "../client" },
    jsx_factory: "React.createElement",
    jsx_fragment: "React.Fragment",
    triggers: {},
    queues: { producers: [], consumers: [] },
    logfwdr: { bindings: [] },
    python_modules: { exclude: ["**/*.pyc"] },
    dev: { ip: "localhost" },
    ...fields,
  };
  return {
    "vite.config.ts": 'import { cloudflare } from "@cloudflare/vite-plugin";',
    ".wrangler/deploy/config.json": JSON.stringify({ configPath: "../../dist/chat/wrangler.json", auxiliaryWorkers: [] }),
    "dist/chat/wrangler.json": JSON.stringify(generated),
    "dist/chat/index.js": WORKER,
    "dist/client/index.html": "",
    "dist/client/.assetsignore": "wrangler.json\n.dev.vars\n",
  };
}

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
    return generateProject(this.root, this.output, { flagConfig, variables: this.env });
  }

  select(environment) {
    this.env.CLOUDFLARE_ENV = environment;
    return this;
  }

  /** Returns the Worker's project file with the manifest's fields, and the notes. */
  worker() {
    const { files, environment, notes } = this.generate();
    return { environment, ...parse(files["shardloom.toml"]), ...JSON.parse(files["cloudflare-manifest.json"]), handler: files["handler.js"], notes: notes.join("\n") };
  }

  #run(script, ...args) {
    return spawnSync(process.execPath, [fileURLToPath(new URL(`../bin/${script}`, import.meta.url)), ...args], { cwd: this.output, env: this.env, encoding: "utf8" });
  }

  translate(...flags) {
    return this.#run("wrangler-project.js", this.root, ...flags);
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
  const { directory, ...routing } = { ...assets, html_handling: "auto-trailing-slash", navigation_prefers_assets: true };
  assert.deepEqual(structuredClone(worker.gateway), { assets: `../../${directory}`, routing, workloads: ["objects"] });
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
    [/kv_namespaces \(CACHE\) is not supported.*\n.*tail_consumers is not/, { kv_namespaces: [{ binding: "CACHE" }], tail_consumers: [{ service: "logs" }] }],
    [/triggers.crons has the invalid expression "0 0 \* \* 0": the weekday must be from 1 to 7 \(SUN to SAT\)/, { triggers: { crons: ["0 0 * * 0"] } }],
    [/triggers.cron is not supported/, { triggers: { cron: ["* * * * *"] } }],
    [/not supported: python_workers/, { compatibility_flags: ["nodejs_compat", "python_workers"] }],
    [/migrations must be an array/, { migrations: CONFIG.migrations[0] }],
    [/migrations\[0\].renamed_classes is not supported/, { migrations: [{ renamed_classes: [{ from: "Hall", to: "Room" }] }] }],
    [/class_name is Hall, which no migration creates/, { durable_objects: withClass("Hall").durable_objects }],
    [/script_name is not supported/, { durable_objects: { bindings: [{ name: "ROOMS", class_name: "Room", script_name: "other" }] } }],
    [/ROOMS is the name of several/, { vars: { ROOMS: "3" } }],
    [/dist does not exist/, { assets: { directory: "dist" } }],
    [/run_worker_first has admin, but/, { assets: { directory: "dist", run_worker_first: ["admin"] } }, site],
    [/run_worker_first needs a pattern without !/, { assets: { directory: "dist", run_worker_first: ["!/admin"] } }, site],
    [/html_handling must be one of/, { assets: { directory: "dist", html_handling: "auto" } }, site],
    [/\.assetsignore: \[z-a\] is not a valid pattern/, { assets: { directory: "dist" } }, { "dist/.assetsignore": "[z-a]" }],
    [/build.command `exit 3` failed with exit code 3/, { build: { command: "exit 3" } }],
    [/build.cwd is .*web, which is not a directory/, { build: { command: "true", cwd: "web" } }],
    [/build.upload is not supported/, { build: { upload: { format: "modules" } } }],
    [/no_bundle must be true or false/, { no_bundle: "true" }],
  ];
  for (const [message, fields, files] of cases) assert.throws(() => new Project(fields, files).generate(), message);
});

test("fields and files without an effect get a note", () => {
  const fields = { observability: { enabled: true }, routes: ["chat.example/*"], r2_buckets: [{ binding: "FILES" }] };
  const { notes } = new Project(fields, { ".dev.vars": "KEY=1", "shardloom.toml": "[deploy]\nallow_missing_imports = true" }).generate();
  assert.match(notes.join("\n"), /\.dev\.vars.*observability.*routes.*FILES will throw/s);
});

test("an environment inherits settings, but no variables or bindings", () => {
  const staging = { vars: { STAGE: "1" }, durable_objects: { bindings: [{ name: "HALLS", class_name: "Room", script_name: "chat-staging" }] }, alias: { a: "b" } };
  const env = { staging, live: { name: "talk", limits: { cpu_ms: 9 } } };
  const project = new Project({ env, limits: { cpu_ms: 7 }, define: { A: "1" }, alias: { c: "d" }, kv_namespaces: [{ binding: "CACHE" }] });
  const summary = ({ name, deploy, namespaces, classes, define, alias }) => [name, deploy.limits.deadline_ms, { ...deploy.config }, namespaces, classes, define, alias];
  assert.deepEqual(summary(project.select("staging").worker()), ["chat", 7, { STAGE: "1" }, { HALLS: "Room" }, ["Room"], {}, { c: "d" }]);
  assert.deepEqual(summary(project.select("live").worker()), ["talk", 9, {}, {}, ["Room"], {}, { c: "d" }]);
  assert.match(project.worker().notes, /env.live does not inherit .*kv_namespaces, define, durable_objects, vars/);
  assert.throws(() => project.select("stagign").generate(), /env.stagign is missing: .* one of staging, live/);
  assert.throws(() => new Project({ env, trigers: 1 }).select("live").generate(), /\(environment live\): trigers is not supported/);
});

test("an environment has its own options in shardloom.toml, and inherits no hosts", () => {
  const deploy = { hosts: ["chat.example"], grants: ["http:live.example"], config: { A: "1", B: "1" } };
  const staging = { hosts: ["staging.example"], grants: ["http:test.example"], config: { B: "2" }, links: { mail: "mail" } };
  const project = new Project({ vars: {}, env: { Pre_Prod: {}, staging: {} } }, { "shardloom.toml": stringify({ name: "talk", deploy, env: { staging } }) });
  const summary = ({ workload, deploy, env }) => structuredClone([workload, deploy.grants, deploy.config, env]);
  assert.deepEqual(summary(project.worker()), ["talk-objects", deploy.grants, deploy.config, undefined]);
  assert.deepEqual(summary(project.select("Pre_Prod").worker()), ["talk-objects", deploy.grants, deploy.config, { Pre_Prod: { hosts: ["talk-pre-prod.localhost"], links: {} } }]);
  assert.deepEqual(summary(project.select("staging").worker()), ["talk-objects", staging.grants, { A: "1", B: "2" }, { staging: { hosts: staging.hosts, links: staging.links } }]);
});

test("bindings that are only under env need a selection", () => {
  const { durable_objects } = CONFIG;
  const project = new Project({ durable_objects: undefined, env: { staging: { durable_objects }, docs: {}, live: { durable_objects } } });
  assert.throws(() => project.generate(), /durable_objects is only under env: pass --env with one of staging, live$/);
  assert.deepEqual(project.select("live").worker().namespaces, { ROOMS: "Room" });
  assert.deepEqual(project.select("").worker().namespaces, {});
});

test("the components of another name are removed", () => {
  const project = new Project({ env: { staging: { name: "talk" } } }, { ".shardloom/wrangler/chat.wasm": "", ".shardloom/wrangler/objects/chat-objects.wasm": "" });
  const components = () => readdirSync(project.output, { recursive: true }).filter((name) => name.endsWith(".wasm"));
  project.translate();
  assert.equal(components().length, 2);
  assert.doesNotMatch(project.select("staging").translate().stderr, /name has changed/);
  assert.deepEqual(components(), []);
});

test("a file can select the environment", () => {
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
      assert.equal(new Project({}, { [file]: content }).worker().environment, "staging", `${content}`);
    }
  }
  assert.match(new Project({}, { ".env": Buffer.from("CITY=Köln", "latin1") }).translate().stderr, /\.env is not valid UTF-8/);
  const unselected = [{ ".env": "# CLOUDFLARE_ENV=staging\n" }, { ".env/pyvenv.cfg": "" }, { ".env": contents[0], ".env.local": "CLOUDFLARE_ENV=\n" }];
  for (const files of unselected) assert.equal(new Project({}, files).worker().environment, undefined);
  assert.equal(new Project({}, { ".env": contents[0] }).select("live").worker().environment, "live");
});

test("only development reads local secrets, from the files that Wrangler prefers", () => {
  const files = [".dev.vars.staging", ".dev.vars", ".env.staging.local", ".env.staging", ".env.local", ".env"];
  for (const [index, preferred] of files.entries()) {
    const project = new Project({}, Object.fromEntries(files.slice(index).map((file) => [file, `\ufeffKEY="${file} #1"\r\n`]))).select("staging");
    assert.deepEqual(generateProject(project.root, project.output, { variables: project.env, isDev: true }).secrets, { KEY: `${preferred} #1` });
    assert.deepEqual(project.generate().secrets, {});
  }
});

test("the custom build runs first, with Wrangler's directory and variables", () => {
  const script = '#!/bin/sh\necho building; printf "%s|" "$WRANGLER_COMMAND" "$URL" "$KEY" "$PRICE" > built.js';
  const dotenv = "HOST=a\nURL=http://${HOST}:${PORT_NUMBER:-80}/ # comment\nKEY='one\n#two'\nPRICE=\\$5";
  const fields = { main: "web/built.js", env: { staging: { build: { command: "true && compile", cwd: "web", watch_dir: "src" } } } };
  const project = new Project(fields, { "node_modules/.bin/compile": script, "web/input": "", ".env": dotenv, ".env.staging": "HOST=b" }).select("staging");
  chmodSync(join(project.root, "node_modules/.bin/compile"), 0o755);
  assert.match(project.translate("--no-build").stderr, /built.js, which is not a file/);
  const { status, stdout, stderr } = project.translate();
  assert.deepEqual([status, stdout], [0, ""], stderr);
  assert.match(stderr, /^building$/m);
  assert.equal(readFileSync(join(project.root, "web/built.js"), "utf8"), "deploy|http://b:80/|one\n#two|$5|");
});

test("the output of the Vite plugin replaces the Wrangler file", () => {
  const project = new Project({ main: "virtual:entry", assets: {}, env: { staging: {} } }, viteOutput({ name: "chat-staging", targetEnvironment: "staging", define: { A: "1" } }));
  const { name, environment, gateway, handler, define, notes } = project.worker();
  assert.deepEqual([name, environment, gateway.assets, define], ["chat", "staging", "../../dist/client", {}]);
  assert.match(handler, /"\.\.\/\.\.\/dist\/chat\/index.js"/);
  assert.match(notes, /^using dist.chat.wrangler.json .*\nwith no_bundle, .*: define$/);
  assert.equal(project.select("staging").worker().name, name);
  project.write({ env: { staging: {} } }, viteOutput());
  assert.throws(() => project.generate(), /was built for the top-level environment, but staging is selected/);
});

test("the build output of a cloudflare.config.ts gives the same project as a Wrangler file", () => {
  const directory = ".cloudflare/output/v1/workers/default";
  const env = {
    ROOMS: { type: "durable-object", worker: "chat", exportName: "Room" },
    TITLE: { type: "text", value: "Café" },
    SIZES: { type: "json", value: [1] },
    FILES: { type: "assets" },
    KEY: { type: "secret" },
  };
  const worker = {
    name: "chat",
    compatibilityDate: CONFIG.compatibility_date,
    assets: { notFoundHandling: "single-page-application" },
    limits: { cpuMs: 50 },
    domains: ["chat.example.com"],
    triggers: [{ type: "scheduled", schedule: "0 3 * * *" }],
    exports: { Room: { type: "durable-object", storage: "sqlite" } },
    manifest: { type: "partial", mainModule: "index.js", modules: {} },
    env,
  };
  const output = (fields) => ({ [`${directory}/worker.config.json`]: JSON.stringify({ ...worker, ...fields }), [`${directory}/bundle/index.js`]: WORKER, [`${directory}/assets/index.html`]: "" });
  const assets = { directory: `${directory}/assets`, binding: "FILES", not_found_handling: "single-page-application" };
  const fields = { main: `${directory}/bundle/index.js`, no_bundle: true, assets, limits: { cpu_ms: 50 }, triggers: { crons: ["0 3 * * *"] } };
  const project = new Project({ name: "outdated" }, { ...output(), "cloudflare.config.ts": "" });
  assert.deepEqual(project.generate().files, new Project(fields, output()).generate().files);
  assert.match(project.generate().notes.join(), /routes has no effect.*secrets has no effect/);
  project.write({}, output({ env: { CACHE: { type: "kv" } } }));
  assert.throws(() => project.generate(), /env.CACHE.type "kv" is not supported/);
  assert.throws(() => project.select("staging").generate(), /built for production, but staging is selected/);
});

test("environments with the same bindings share a build, unless a command made it", () => {
  const env = { staging: { ...withClass("Room"), vars: { TITLE: "Test", SIZES: [2] } } };
  const project = new Project({ env });
  const inputs = () => Object.entries(project.generate().files).filter(([name]) => /\.js(on)?$/.test(name));
  const topLevel = inputs();
  project.translate();
  assert.equal(project.select("staging").translate("--no-build").status, 0);
  assert.deepEqual(inputs(), topLevel);
  project.write({ env, build: { command: "true" } });
  assert.match(project.select("").translate("--no-build").stderr, /last build was for staging, but the top-level environment is selected/);
});

test("a Vite project must be built", () => {
  const { "vite.config.ts": viteConfig, ".wrangler/deploy/config.json": redirect } = viteOutput();
  const unbuilt = { "vite.config.ts": viteConfig };
  assert.throws(() => new Project({}, unbuilt).generate(), /vite.config.ts uses Cloudflare's Vite plugin.*vite build/);
  assert.throws(() => new Project({}, { ".wrangler/deploy/config.json": redirect }).generate(), /dist.chat.wrangler.json, which does not exist.*vite build/);
  assert.doesNotThrow(() => new Project({}, { "vite.config.ts": `  // ${viteConfig}` }).generate());
  const staged = Object.fromEntries(Object.entries(viteOutput()).map(([name, text]) => [`staged/${name}`, text]));
  assert.match(new Project({ build: { command: "cp -R staged/. ." } }, { ...unbuilt, ...staged }).worker().handler, /dist.chat.index.js/);
});

test("prebuilt code builds with its chunks, optional modules and polyfills", () => {
  const source = `import { EmailMessage } from "cloudflare:email"; import text from "./assets/a.txt"; import { one } from "./assets/chunk.js";
    const { getBuiltinModule: get } = globalThis["process"];
    if ([text, one, typeof EmailMessage, typeof get(
      "node:process",
    ).nextTick, Cloudflare.compatibilityFlags.strip_authorization_on_cross_origin_redirect].join() !== "a,1,function,function,true") throw new Error("wrong value");`;
  const chunks = { "dist/chat/assets/a.txt": "a", "dist/chat/assets/chunk.js": 'export const one = process.getBuiltinModule("node:path").sep.length;' };
  const { status, stderr } = new Project({}, { ...viteOutput(), "dist/chat/index.js": WORKER + source, ...chunks }).buildObjects();
  assert.equal(status, 0, stderr);
});

test("ignored assets are left out of a copy", () => {
  const site = { "dist/index.html": "", "dist/js/app.js": "", "dist/js/app.js.MAP": "", "dist/server/key": "", "dist/.hidden": "" };
  const project = new Project({ assets: { directory: "dist", run_worker_first: ["/server/*"] } }, { ...site, "dist/.assetsignore": "\ufeff*.map \r\n# js\r\n/server/\r\n" });
  const copy = join(project.output, "assets");
  assert.equal(project.translate().status, 0);
  assert.equal(project.worker().gateway.assets, "assets");
  assert.deepEqual(readdirSync(copy, { recursive: true }).sort(), ["index.html", "js", "js/app.js"]);
  project.write({ assets: { directory: "dist" } }, { "dist/.assetsignore": "wrangler.json" });
  project.translate();
  assert.deepEqual([project.worker().gateway.assets, existsSync(copy)], ["../../dist", false]);
});

test("generated ignore files match as in Git", () => {
  const names = ["a", "b", "ab", "a.b", "#a", "a*"];
  const paths = names.flatMap((one) => [`${one}.x`, ...names.flatMap((two) => [`${one}/${two}.x`, `${one}/${two}/a`, `${one}/${two}/b/b`])]);
  const { root } = new Project({}, Object.fromEntries(paths.map((path) => [path, ""])));
  const git = (args, input) => spawnSync("git", ["-c", "core.excludesFile=", ...args], { cwd: root, input, encoding: "utf8" }).stdout;
  git(["init"]);
  const { pick } = randomOf(1);
  const segment = () => pick([...names, "*", "**", "?", "*.x", "a?b", "[ab]", "[!a]*", "[a-c].x", "\\#a", "a\\*"]);
  const line = () => pick(["", "", "!"]) + pick(["", "/"]) + Array.from({ length: pick([1, 1, 2, 3]) }, segment).join("/") + pick(["", "", "/", " "]);
  for (let round = 0; round < 60; round++) {
    const text = Array.from({ length: 4 }, line).join("\n");
    writeFileSync(join(root, ".gitignore"), text);
    const isIgnored = readIgnoreFile(join(root, ".gitignore"));
    const ignored = paths.filter((path) => path.split("/").some((_, index, parts) => isIgnored(parts.slice(0, index + 1).join("/"), index < parts.length - 1)));
    assert.deepEqual(ignored, git(["check-ignore", "--stdin"], paths.join("\n")).split("\n").filter(Boolean), text);
  }
});

test("only renamed functions have their names redefined", () => {
  const source = `function declared() {} function renamed() {} const arrow = () => '__name(arrow, "arrow")', object = { key: async () => {}, "a-b": () => {} };
    let assigned; assigned ??= function () {}; const [fallback = () => {}] = [], named = function own() {}, { field } = new (class { field = () => {} })();
    [declared, renamed, arrow, object.key, object["a-b"], assigned, fallback, named, field].map(({ name }) => name).join() + arrow();`;
  const script = transformSync(source, { keepNames: true }).code.replace(/(?<!")renamed/g, "renamed2");
  const result = withoutNeedlessNames(script);
  assert.equal(runInNewContext(result), runInNewContext(source));
  assert.deepEqual(result.match(/(?<=, ")[\w-]+(?="\)(?!'))/g), ["renamed", "a-b"]);
  assert.deepEqual(result.replace(/./g, " "), script.replace(/./g, " "));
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

test("crons need the objects' workload, and an environment inherits them", () => {
  const env = { staging: {}, quiet: { triggers: { crons: [] } } };
  const project = new Project({ durable_objects: undefined, migrations: undefined, triggers: { crons: ["0 3 * * *", "0 3 * * *"] }, env });
  const summary = ({ crons, gateway }) => [crons, gateway.workloads];
  assert.deepEqual(summary(project.select("staging").worker()), [["0 3 * * *"], ["objects"]]);
  assert.deepEqual(summary(project.select("quiet").worker()), [undefined, []]);
  assert.doesNotMatch(Object.values(project.generate().files).join(), /cron/i);
});

test("crons without a scheduled handler fail the build", () => {
  assert.match(new Project({ triggers: { crons: ["* * * * *"] } }).buildObjects().stderr, /has triggers.crons, but .* no scheduled handler/);
});

test("a project builds with aliases, definitions, JSX, text and data", () => {
  const source = `import page from "./page.html"; import data from "./logo.png"; import one from "aliased";
    if ([page, data.byteLength, one, VERSION, WebSocket.OPEN].join() !== "<p>,3,1,7,1") throw new Error("wrong value");`;
  const fields = { alias: { aliased: "./one.jsx" }, define: { VERSION: "7" }, jsx_factory: "parseInt", jsx_fragment: "1", rules: [{ type: "Data", globs: ["**/*.png"] }] };
  const files = { "src/worker.js": WORKER + source, "src/page.html": "<p>", "src/logo.png": "png", "one.jsx": "export default <></>;" };
  const { status, stderr } = new Project(fields, files).buildObjects();
  assert.equal(status, 0, stderr);
});
