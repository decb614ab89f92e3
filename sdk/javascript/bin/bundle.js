// Bundles a handler with all that it imports, and with what it uses of the web and of locales.

import { existsSync, readFileSync } from "node:fs";
import { realpath } from "node:fs/promises";
import { dirname, join, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

import { BUCKET_SCAN, WITHOUT_RANGES } from "./bucket-scans.js";
import { BACKGROUND, featuresFor } from "./class-features.js";
import { tolerant } from "./class-settings.js";
import { declaredMigrations } from "./declared-migrations.js";
import { MARKS, globalsUsedBy, modulesFor } from "./globals.js";
import { interfaces } from "./interfaces.js";
import { NODE_POLYFILLS, PACKAGE_OPTIONS, nodeModules } from "./node-modules.js";
import { GENERATED, placesOf } from "./places.js";
import { POLYFILLS, POLYFILL_IMPORT, nativeEngine, withoutNativeEncodings } from "./polyfills.js";
import { readTextFile, textFiles } from "./text-files.js";
import { wasmFiles } from "./wasm-files.js";
import { withoutDom } from "./without-dom.js";
import { wranglerBundling } from "./wrangler/bundling.js";
import { withoutNeedlessNames } from "./wrangler/kept-names.js";

const HTTP = "wasi:http/types@0.3.0";
/** This package, whose own packages are those of each handler. */
export const SDK = fileURLToPath(new URL("..", import.meta.url));

const CLOCK = "wasi:clocks/monotonic-clock@0.3.0";
/** What most hosts of wasi:http have. */
const COMMON = [
  CLOCK,
  HTTP,
  "wasi:cli/exit@0.2.0",
  "wasi:cli/stderr@0.2.0",
  "wasi:config/store@0.2.0-rc.1",
  "wasi:http/client@0.3.0",
  "wasi:keyvalue/atomics@0.2.0-draft",
  "wasi:keyvalue/store@0.2.0-draft",
  "wasi:random/random@0.3.0",
];
/** Matches code that can create a promise. A shard handler without any keeps the synchronous export, which is smaller and faster. */
const ASYNCHRONOUS = /\b(async|fromAsync|Promise|queueMicrotask)\b/;
/** What of `Intl` a guest has not. It is undefined there, which is how packages find out. */
const INTL_ABSENT = /\bIntl\.(DisplayNames|DurationFormat|Locale|Segmenter|getCanonicalLocales|supportedValuesOf)\b/g;
/** Matches code that needs the host's locale data. */
const INTL_USE = /\.toLocale(Date|Time)?String\b|localeCompare|Collator|(DateTime|List|Number|RelativeTime)Format|PluralRules/;
const WITH_INTL = { "src/web/locales.js": 'import * as intl from "../intl/index.js"; import { install } from "../intl/install.js"; install(intl);' };
const SQL_MODULE = "src/sql/index.js";
const DRIZZLE_MIGRATOR = /[\\/]drizzle-orm[\\/]durable-sqlite[\\/]migrator\./;
const MIGRATOR_NOTE =
  "Drizzle's migrate() fails in queries, and deletes dependent rows when it rebuilds a table: pass the migrations to database() from @shardloom/guest/sql instead";

/** The name of this package is this very package, whatever the handler has beside it. */
const own = (source) => ({
  name: "own",
  setup({ onResolve }) {
    onResolve({ filter: /^@shardloom\/guest(\/|$)/ }, ({ path }) => ({ path: fileURLToPath(import.meta.resolve(path)) }));
    onResolve({ filter: /^shardloom-handler$/ }, () => ({ path: source }));
  },
});

/** Makes the entry modules serve `export default { fetch }`. Other handlers do not pay for the HTTP modules. */
const fetchEntry = {
  name: "fetch-entry",
  setup({ onResolve }) {
    const path = join(SDK, "src/entry/fetch-exported.js");
    onResolve({ filter: /^\.\/exported\.js$/ }, ({ importer }) => (importer !== path && dirname(importer) === dirname(path) ? { path } : undefined));
  },
};

/** Has text stand for files of the SDK. */
const standIns = (texts) => ({
  name: "stand-ins",
  setup({ onLoad }) {
    const found = new Map(Object.entries(texts).map(([path, contents]) => [join(SDK, path), contents]));
    onLoad({ filter: /\.js$/ }, ({ path }) => (found.has(path) ? { contents: found.get(path), resolveDir: dirname(path) } : undefined));
  },
});

/** Keeps the SDK's polyfills out of the passes that only look at the code. They are most of a small program. */
const withoutPolyfills = {
  name: "without-polyfills",
  setup({ onResolve }) {
    onResolve({ filter: POLYFILL_IMPORT }, ({ path, importer }) => (importer.startsWith(join(SDK, "src", sep)) ? { path, external: true, sideEffects: false } : undefined));
  },
};

/** Keeps the optional modules out of the code that decides whether they are needed. */
const withoutFeatures = standIns({ "src/class/features.js": featuresFor(""), ...WITHOUT_RANGES });

/** Has the SDK do with `COMMON`: it needs no more of wasi:keyvalue than its first draft has. */
const WITHIN_COMMON = [
  interfaces((name, importer) => (importer.startsWith(join(SDK, "src", sep)) ? name.replace("-draft2", "-draft") : name)),
  standIns({ "src/mistake.js": 'export * from "./mistake-common.js";' }),
];

/** Any import of WASI 0.3 would deny a synchronous handler the node's faster engine. */
const withoutWasi3 = (name) => (name === "wasi:random/random@0.3.0" ? "wasi:random/random@0.2.0" : name);

/**
 * Looks at what a handler is made of. Gives `notes` for its author, and `bundle(entry)`, which bundles it behind a module of `src/entry`.
 * That gives the `script`, its `places`, the interfaces that are `exported`, and its `imports` of the host: those that
 * most hosts have, where they are enough.
 *
 * `isFetch` says whether the module exports `{ fetch }`. If it is undefined, it is inferred from the code.
 */
export async function survey(handler, minify, isFetch = undefined) {
  const wrangler = wranglerBundling(handler);
  const [source, project] = await Promise.all([realpath(handler), realpath(wrangler?.project || process.env.SHARDLOOM_PROJECT || ".")]);
  const resolvers = isFetch ? [fetchEntry, own(source)] : [own(source)];
  if (wrangler) resolvers.push(wrangler.plugin);
  const { plain, globals, code } = await withGlobals(resolvers, project);
  const uses = (path) => plain.used.includes(join(SDK, path));
  if (isFetch === undefined && !wrangler && seemsToExportFetch(plain.script, uses)) return survey(handler, minify, true);
  // `fetch` imports the types of wasi:http too. A handler that imports them itself is an HTTP component.
  const isHttp = uses("src/wasi-http.js") || (plain.imports.includes(HTTP) && !uses("src/wasi-message.js"));
  const isAsync = isHttp || plain.imports.includes(CLOCK) || ASYNCHRONOUS.test(code) || BACKGROUND.test(code);
  const isBuffered = isHttp && Boolean(isFetch || exportsOwnHttpHandler(plain.script));
  const exported = [isHttp ? "wasi:http/handler@0.3.0" : `shardloom:shard/${isAsync ? "async-handler" : "handler"}@0.1.0`];
  if (isBuffered) exported.push("shardloom:shard/http-handler@0.1.0");
  const notes = new Set();
  let mentionsIntl = false;
  for (const path of plain.used.filter((path) => !path.startsWith(join(SDK, "src", sep)) && !POLYFILLS.test(path) && !NODE_POLYFILLS.test(path))) {
    const [text, isOwn] = [readFileSync(path, "utf8"), !path.includes(`${sep}node_modules${sep}`)];
    mentionsIntl ||= INTL_USE.test(text);
    for (const [name] of isOwn ? text.matchAll(INTL_ABSENT) : []) notes.add(`components do not support ${name}: install a polyfill, such as one from FormatJS`);
  }
  if (!wrangler && plain.used.some((path) => DRIZZLE_MIGRATOR.test(path))) notes.add(MIGRATOR_NOTE);
  const sqlModule = uses(SQL_MODULE) && plain.inputs.find((input) => resolve(input) === join(SDK, SQL_MODULE));
  const { migrations, note } = sqlModule ? declaredMigrations(plain.script, sqlModule) : {};
  if (note !== undefined) notes.add(note);
  const hasClass = uses("src/class/durable.js");
  const ranges = isHttp && !BUCKET_SCAN.test(code) ? WITHOUT_RANGES : {};
  // A mention in unused code does not count, because other runtimes lack the interface.
  const intl = mentionsIntl && INTL_USE.test(code) ? WITH_INTL : {};
  async function bundle(entry) {
    const shared = [generated({ entry, globals, isAsync, isHttp, isBuffered }), standIns({ "src/class/features.js": featuresFor(code), ...intl, ...ranges }), ...resolvers];
    const isDescription = entry === "described";
    const common = isHttp && (await bundleWith({ project, isScan: true, plugins: [withoutPolyfills, ...WITHIN_COMMON, ...shared] }));
    const isCommon = common && common.imports.every((one) => COMMON.includes(one));
    const plugins = [...(isCommon ? WITHIN_COMMON : [interfaces(isAsync ? undefined : withoutWasi3)]), ...shared];
    const { script, map, imports } = await bundleWith({ project, minify: minify && !isDescription, keepNames: Boolean(wrangler), plugins });
    return { script: isDescription ? tolerant(script) : script, places: placesOf(JSON.parse(map), project, SDK), imports, exported };
  }
  return { notes: [...notes], bundle, code, hasClass, migrations, isFetch: Boolean(isFetch), sources: sourceFiles(plain.inputs) };
}

/** Whether a bundle has a default export, but none of the SDK's other ways to create a handler. */
function seemsToExportFetch(script, uses) {
  if (uses("src/wasi-http.js") || uses("src/class/durable.js")) return false;
  if (uses("src/index.js") && /^function serve\d*\(answer\d*\)/m.test(script)) return false;
  return /^ {2}default: \(\) =>/m.test(script);
}

/** Whether a bundle's handler is the very result of the SDK's `serve`, `serveFetch` or `serveWorker`. A wrapper would expect wasi:http. */
function exportsOwnHttpHandler(script) {
  const namespace = script.match(/(?<== handlerOf\d*\()[\w$]+(?=\);)/g)?.at(-1);
  const [members] = script.slice(script.indexOf(`__export(${namespace}, {`)).split("});", 1);
  const [, variable] = /^ {2}handler: \(\) => ([\w$]+)/m.exec(members) ?? /^ {2}default: \(\) => ([\w$]+)/m.exec(members) ?? [];
  const creators = Array.from(script.matchAll(/^function (serve(?:Fetch|Worker)?\d*)\((?:answer|worker)\d*\)/gm), ([, name]) => name);
  return creators.some((name) => script.includes(`\nvar ${variable} = ${name}(`));
}

/** Returns the absolute paths of the inputs outside `node_modules`. esbuild appends import attributes to some names. */
function sourceFiles(inputs) {
  const paths = new Set(inputs.map((input) => resolve(input.replace(/ with \{.*\}$/, ""))));
  return [...paths].filter((path) => !path.includes(`${sep}node_modules${sep}`) && existsSync(path)).sort();
}

/** Bundles a handler with the globals that it uses, and with those that their modules use in turn. */
async function withGlobals(resolvers, project) {
  for (let globals = [], names = new Set(); ; ) {
    const plain = await bundleWith({ project, isScan: true, define: MARKS, plugins: [generated({ entry: "built", globals }), withoutFeatures, withoutPolyfills, interfaces(), ...resolvers] });
    const code = codeToScan(plain);
    for (const name of globalsUsedBy(code)) names.add(name);
    if (/^import .* "web-streams-polyfill/m.test(plain.script) || plain.used.some((path) => path.includes(`${sep}web-streams-polyfill${sep}`))) names.add("ReadableStream");
    const needed = modulesFor(names);
    if (needed.length === globals.length) return { plain, globals, code };
    globals = needed;
  }
}

/** Returns a bundle without the polyfills, and without the parts of the SDK that merely accept promises or define locale methods. esbuild starts each module with its path. */
function codeToScan({ script, inputs }) {
  const headings = new Set(inputs.map((input) => `// ${input}`));
  const skipped = join(SDK, "src/index.js");
  const skippedDirectories = ["src/class", "src/intl", "src/sql"].map((path) => join(SDK, path, sep));
  let isSkipped = false;
  const lines = script.split("\n").filter((line) => {
    if (headings.has(line)) isSkipped = POLYFILLS.test(line) || resolve(line.slice(3)) === skipped || skippedDirectories.some((directory) => resolve(line.slice(3)).startsWith(directory));
    return !isSkipped && !line.startsWith("//");
  });
  return lines.join("\n");
}

/** Provides the module `main`, which defines the globals in order and then evaluates a module of `src/entry`. */
function generated({ entry, globals, isAsync, isHttp, isBuffered }) {
  const main = [
    'import "./stack.js";',
    isAsync ? 'import "./entry/hooks.js";' : 'import { setHooks } from "#engine"; import { endBy } from "./mistake.js"; setHooks({ fatal: endBy });',
    ...globals.map((_, index) => `import "${GENERATED}:${index}";`),
    `import { handler } from "./entry/${entry === "deferred" && isAsync ? "deferred-async" : entry}.js";`,
    isAsync && !isHttp ? 'import { asynchronous } from "./entry/asynchronous.js"; export const asyncHandler = asynchronous(handler);' : "export { handler };",
    isBuffered ? "export const httpHandler = { handle: handler.handleBuffered };" : "",
  ];
  const defining = ({ path, names }) => `import { ${names} } from "./${path}";
    for (const [name, value] of Object.entries({ ${names} })) Object.defineProperty(globalThis, name, { value, configurable: true, writable: true });`;
  return {
    name: "generated",
    setup({ onResolve, onLoad }) {
      onResolve({ filter: new RegExp(`^${GENERATED}:`) }, ({ path }) => ({ path: path.slice(GENERATED.length + 1), namespace: GENERATED }));
      onLoad({ filter: /./, namespace: GENERATED }, ({ path }) => ({
        contents: path === "main" ? main.join("\n") : defining(globals[path]),
        resolveDir: join(SDK, "src"),
      }));
    },
  };
}

async function bundleWith({ project, minify = false, keepNames = false, isScan = false, define, plugins }) {
  const { outputFiles, metafile } = await build({
    entryPoints: [`${GENERATED}:main`],
    bundle: true,
    format: "esm",
    target: "es2022",
    // QuickJS would trap on `import()` of a module that is not bundled. As a `require`, it rejects.
    supported: { "dynamic-import": false },
    minify,
    keepNames,
    write: false,
    // Nothing is written there: the map names sources from it.
    outfile: join(project, "bundle.js"),
    sourcemap: isScan ? false : "external",
    sourcesContent: false,
    metafile: true,
    logLevel: "silent",
    inject: [join(SDK, "src/web/env.js")],
    ...PACKAGE_OPTIONS,
    define: { ...define, ...PACKAGE_OPTIONS.define },
    plugins: [nativeEngine, ...plugins, nodeModules(), withoutDom, withoutNativeEncodings, textFiles, wasmFiles],
  });
  const outputs = Object.values(metafile.outputs);
  const used = outputs.flatMap((output) => Object.entries(output.inputs)).filter(([, { bytesInOutput }]) => bytesInOutput > 0);
  if (process.env.SHARDLOOM_PROJECT) refuseStrangers(project, Object.keys(metafile.inputs));
  const [script, map] = outputFiles.map((file) => file.text).reverse();
  return {
    script: keepNames ? withoutNeedlessNames(script) : script,
    map,
    // esbuild also lists an optional package that is not installed. Loading it throws, as in Node.js.
    imports: [...new Set(outputs.flatMap((output) => output.imports).map((one) => one.path))].filter((path) => /^(wasi|shardloom):/.test(path)),
    inputs: Object.keys(metafile.inputs),
    // What is imported as text is no code.
    used: used.filter(([path]) => metafile.inputs[path].with?.type !== "text" && !path.endsWith(".sql")).map(([path]) => resolve(path)).filter((path) => existsSync(path)),
  };
}

/**
 * Refuses packages that are not the project's: in a directory above it, esbuild finds what happens to be installed on this machine, and
 * another one builds something else, or nothing. The packages of an npm or pnpm workspace are those of its members.
 */
export function refuseStrangers(project, inputs) {
  const packages = `${sep}node_modules${sep}`;
  const isWorkspace = (directory) => {
    const manifest = join(directory, "package.json");
    if (existsSync(join(directory, "pnpm-workspace.yaml"))) return true;
    return existsSync(manifest) && JSON.parse(readTextFile(manifest)).workspaces !== undefined;
  };
  for (const path of inputs.map((input) => resolve(input))) {
    if (path.startsWith(project + sep) || path.startsWith(SDK) || !path.includes(packages)) continue;
    const [owner] = path.split(packages);
    if (project.startsWith(owner + sep) && isWorkspace(owner)) continue;
    throw new Error(`${path} is installed outside the project: run \`npm install PACKAGE\` in ${project}`);
  }
}
