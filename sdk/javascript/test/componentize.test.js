// What a component is made of: `npm test`, after `npm ci`.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join, relative } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { LOCALES } from "./intl/cases.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));
const skip = existsSync(join(SDK, "node_modules/esbuild")) ? false : "the compiler is not here: `npm ci` fetches it";

async function put(path, text) {
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, text);
}

/** Builds the handler of a project; gives what went wrong, or the notes. */
function build(project, env = {}, more = [], sdk = SDK) {
  const words = [join(sdk, "bin/componentize.js"), "handler.js", "--out", "out.wasm", ...more];
  const settings = { cwd: project, env: { ...process.env, SHARDLOOM_PROJECT: project, ...env } };
  return new Promise((done) => {
    execFile(process.execPath, words, settings, (error, _, said) => done(error ? `failed: ${said}` : said));
  });
}

test("the SDK's own packages defer no top-level code, where npm installs them beside the SDK", { skip }, async (context) => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  context.after(() => rm(project, { recursive: true }));
  const sdk = join(project, "shardloom-guest");
  for (const part of ["bin", "engine", "src", "wit", "package.json"]) await cp(join(SDK, part), join(sdk, part), { recursive: true });
  await cp(join(SDK, "node_modules"), join(project, "node_modules"), { recursive: true, filter: (path) => !/@types|typescript/.test(relative(SDK, path)) });
  const buildWith = async (start) => {
    await put(join(project, "handler.js"), `${start}\nimport { serve } from "@shardloom/guest";\nexport const handler = serve(() => Object.keys(parts).join());\n`);
    return build(project, {}, ["--wit", join(SDK, "../../wit")], sdk);
  };
  const modules = ["assert", "buffer", "crypto", "events", "path", "querystring", "stream", "string_decoder", "url", "util", "zlib"];
  // A module that the handler imports loads later than a global that it mentions.
  assert.equal(await buildWith(`${modules.map((name) => `import * as ${name} from "node:${name}";`).join("")} const parts = { ${modules} };`), "");
  assert.equal(await buildWith(`import * as parts from "./shardloom-guest/src/web/request.js";`), "");
  assert.match(await buildWith(`import { randomBytes } from "node:crypto"; const parts = randomBytes(8);`), /handler\.js:1 generates random numbers/);
});

test("packages come from the project, and from nowhere else on the machine", { skip }, async () => {
  const above = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const project = join(above, "members/site");
    await put(join(project, "handler.js"), 'import { WORD } from "word";\nimport { serve } from "@shardloom/guest";\nexport const handler = serve(() => WORD);\n');
    await put(join(above, "node_modules/word/index.js"), 'export const WORD = "of the machine";\n');
    assert.match(await build(project), /node_modules\/word\/index\.js is installed outside the project: run `npm install/);

    // Of a workspace the packages are those of all its members.
    await put(join(above, "package.json"), '{ "workspaces": ["members/*"] }');
    assert.equal(await build(project), "");
    assert.ok((await readFile(join(project, "out.wasm"))).includes("of the machine"));

    await put(join(project, "node_modules/word/index.js"), 'export const WORD = "of the project";\n');
    assert.equal(await build(project), "");
    const built = await readFile(join(project, "out.wasm"));
    assert.ok(built.includes("of the project") && !built.includes("of the machine"));
  } finally {
    await rm(above, { recursive: true, force: true });
  }
});

test("an exception names files and lines as they were written", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const price = "interface Row {\n  price: number;\n}\n\nexport function priced(row: Row): Row {\n  throw new Error(`no ${row.price}`);\n}\n";
    await put(join(project, "src/price.ts"), price);
    await put(
      join(project, "handler.js"),
      'import { serve, NotFound } from "@shardloom/guest";\nimport { priced } from "./src/price.ts";\n\n[1].map((price) =>\n  priced({ price }));\nexport const handler = serve(() => new NotFound("") && "");\n',
    );
    for (const words of [[], ["--minify"]]) {
      const said = await build(project, {}, words);
      // What a module does as it is loaded, it does while the component is built, in QuickJS.
      const places = [...said.matchAll(/ at (.*)/g)].map(([, place]) => place.replace(/^\S+ /, ""));
      assert.deepEqual(places, ["(src/price.ts:6)", "(handler.js:5)", "(native)", "(handler.js:4)"], said);
    }
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("a component imports the interfaces of timers, messages, expiry, erasure, questions and feeds only if its handler uses them", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    for (const style of ["@shardloom/guest", "@shardloom/guest/http"]) {
      const plain = `import { serve } from "${style}";\nexport const handler = serve(() => "");\n`;
      const timed = `import { cancel } from "@shardloom/guest/timers";\n${plain.replace('""', 'String(cancel("a"))')}`;
      const sending = `import { send } from "@shardloom/guest/messages";\n${plain.replace('""', 'send("a", "b")')}`;
      const expiring = `import { after } from "@shardloom/guest/expiry";\n${plain.replace('""', "String(after(1))")}`;
      const erasing = `import { erase } from "@shardloom/guest/erasure";\n${plain.replace('""', "erase()")}`;
      const asking = `import { ask } from "@shardloom/guest/questions";\n${plain.replace('""', 'ask("a", "b")')}`;
      const telling = `import { hint } from "@shardloom/guest/feed";\n${plain.replace('""', 'hint("a", "b")')}`;
      const using = { timers: timed, messages: sending, expiry: expiring, erasure: erasing, questions: asking, feed: telling };
      for (const [expected, source] of Object.entries({ nothing: plain, ...using })) {
        await put(join(project, "handler.js"), source);
        assert.equal(await build(project), "");
        const built = await readFile(join(project, "out.wasm"));
        for (const name of ["calendar", ...Object.keys(using)]) {
          assert.equal(built.includes(`shardloom:shard/${name}@0.1.0`), name === expected, `${name}: ${source}`);
        }
      }
    }
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("a component of wasi:http imports what most hosts have, unless its handler uses more", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const plain = 'import { bucket, log, serve } from "@shardloom/guest/http";\nexport const handler = serve(() => bucket("").getText("a"));\n';
    const cases = [
      [plain, true],
      [plain.replace('bucket("")', 'console.info("a") ?? bucket("")'), false],
      [plain.replace('bucket("")', 'log.info("a") ?? bucket("")'), false],
      [`import { cancel } from "@shardloom/guest/timers";\n${plain.replace('"a"', 'String(cancel("a"))')}`, false],
      [`import { open } from "wasi:keyvalue/store@0.2.0-draft2";\n${plain.replace('bucket("")', 'open("")')}`, false],
    ];
    for (const [source, isCommon] of cases) {
      await put(join(project, "handler.js"), source);
      assert.equal(await build(project), "");
      const built = await readFile(join(project, "out.wasm"));
      assert.ok(!built.includes("wasi:http/client@"), source);
      assert.equal(built.includes("wasi:logging/logging@"), !isCommon, source);
      assert.equal(built.includes("wasi:keyvalue/store@0.2.0-draft2"), !isCommon, source);
    }
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("what would be wrong on a cluster is said by the build, with its line", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const cases = [
      ['export default () => "";', /^failed: .*the default export is not a handler/],
      ['export const answer = serve(() => "");', /^failed: .*exports no handler/],
      ['const first = state.get("a"); export default serve(() => first);', /^failed: .*state can be read only during a call[^]*handler\.js:2/],
      [
        "const id = Math.random();\nconst begun = new Date();\nexport default serve(() => `${id} ${begun} ${new Intl.Segmenter()}`);",
        /^note: components do not support Intl.Segmenter.*\nnote: handler.js:2 generates random numbers in top-level code, .* each time an instance starts/,
      ],
      ["const begun = Date.now();\nexport default serve(() => `${begun}`);", /^note: handler.js:2 reads the clock in top-level code, .* each time an instance starts/],
      ['const day = new Date(0), url = new URL("http://a");\nexport default serve(() => `${day} ${url} ${Date.now()} ${process.env.A}`);', /^$/],
    ];
    for (const [source, said] of cases) {
      await put(join(project, "handler.js"), `import { serve, state } from "@shardloom/guest";\n${source}\n`);
      assert.match(await build(project), said, source);
    }
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("the note about deferred top-level code names the package and the configuration value", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    await put(join(project, "node_modules/word/index.js"), "export let word;\ntry { word = process.env.WORD; } catch {}\n");
    await put(join(project, "handler.js"), 'import { word } from "word";\nimport { serve } from "@shardloom/guest";\nexport default serve(() => word);\n');
    assert.match(await build(project), /^note: node_modules\/word\/index.js:2 reads the configuration value WORD in top-level code/);
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("a random value of a package's top-level code is not in the component", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    await put(join(project, "node_modules/ids/index.js"), 'export const prefix = ["frozen", crypto.randomUUID()].join("-");\n');
    await put(join(project, "handler.js"), 'import { prefix } from "ids";\nimport { serve } from "@shardloom/guest";\nexport default serve(() => prefix);\n');
    assert.match(await build(project), /^note: node_modules\/ids\/index.js:1 generates random numbers in top-level code/);
    assert.doesNotMatch(await readFile(join(project, "out.wasm"), "latin1"), /frozen-[0-9a-f]{8}-/);
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("only handlers that use crypto.subtle import it, and importing a key needs no host", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const importing = 'const key = await crypto.subtle.importKey("raw", new Uint8Array(16), "AES-GCM", false, ["encrypt"]);';
    const generating = 'const key = await crypto.subtle.generateKey({ name: "AES-GCM", length: 128 }, false, ["encrypt"]);';
    const cases = [
      ["const key = () => crypto.randomUUID();", false, /^$/],
      [importing, true, /^$/],
      [generating, true, /^note: .* generates a key in top-level code, .* will run each time an instance starts/],
    ];
    for (const [source, importsCrypto, notes] of cases) {
      await put(join(project, "handler.js"), `import { serve } from "@shardloom/guest";\n${source}\nexport default serve(() => String(key));\n`);
      assert.match(await build(project), notes, source);
      assert.equal((await readFile(join(project, "out.wasm"))).includes("shardloom:shard/crypto@"), importsCrypto, source);
    }
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});

test("only handlers that use Intl import it, and locales and zones add nothing to the component", { skip }, async () => {
  const project = await mkdtemp(join(tmpdir(), "shardloom-"));
  const built = async (source, notes) => {
    await put(join(project, "handler.js"), `import { serve } from "@shardloom/guest";\n${source}\nexport default serve(() => String(value));\n`);
    assert.match(await build(project), notes, source);
    const component = await readFile(join(project, "out.wasm"));
    return { size: component.length, importsIntl: component.includes("shardloom:shard/intl@") };
  };
  const formatters = (locales, zones) => `const zones = ${JSON.stringify(zones)};
    const value = ${JSON.stringify(locales)}.map((locale) => new Intl.DateTimeFormat(locale, { timeZone: zones[0] }));`;
  try {
    const plain = await built("const unused = (one) => one.localeCompare('a'), value = 1;", /^$/);
    const one = await built(formatters(["en"], ["UTC"]), /^$/);
    const all = await built(formatters(LOCALES, Intl.supportedValuesOf("timeZone")), /^$/);
    assert.deepEqual([plain.importsIntl, one.importsIntl], [false, true]);
    // The names themselves take a few pages of memory.
    assert.ok(all.size - one.size < 200_000, `${one.size} and ${all.size} bytes`);
    await built('const value = (1).toLocaleString("de");', /^note: handler.js:2 formats or compares with a locale in top-level code/);
  } finally {
    await rm(project, { recursive: true, force: true });
  }
});
