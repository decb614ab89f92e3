// Bundles a handler with all that it imports, and with what it uses of the web and of locales.

import { existsSync, readFileSync } from "node:fs";
import { realpath } from "node:fs/promises";
import { dirname, join, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

import { interfaces } from "./interfaces.js";
import { Named, namedBy, usedBy } from "./intl/named.js";
import { placesOf } from "./places.js";

export const HTTP = "wasi:http/types@0.3.0";
/** This package, whose own packages are those of each handler. */
export const SDK = fileURLToPath(new URL("..", import.meta.url));

const LOG = "wasi:logging/logging@0.1.0-draft";
/** What most hosts of wasi:http have. */
const COMMON = [
  HTTP,
  "wasi:cli/exit@0.2.0",
  "wasi:cli/stderr@0.2.0",
  "wasi:config/store@0.2.0-rc.1",
  "wasi:http/client@0.3.0",
  "wasi:keyvalue/atomics@0.2.0-draft",
  "wasi:keyvalue/store@0.2.0-draft",
  "wasi:random/random@0.3.0",
];
/** What handlers expect of the web and QuickJS has not: of these files those are put in that a handler uses. */
const WEB = ["abort", "absent", "clone", "console", "crypto", "env", "form", "headers", "messages", "streams", "text", "url"];
/** Those of their names that libraries look for in `globalThis`. */
const GLOBALS = ["Headers", "ReadableStream", "Request", "Response", "TextDecoder", "TextEncoder", "URL", "console", "crypto", "fetch", "structuredClone"];
/** The packages that these are made of: they name methods of locales, and call none. */
const POLYFILLS = /node_modules[\\/](core-js-pure|web-streams-polyfill)[\\/]/;
/** Words of `src/web/no-fetch.js`: a bundle has them if it uses that. */
const NO_FETCH = "a shard handler cannot use fetch";
/** What of `Intl` a guest has not. It is undefined there, which is how packages find out. */
const INTL_ABSENT = /\bIntl\.(DisplayNames|DurationFormat|ListFormat|Locale|PluralRules|RelativeTimeFormat|Segmenter|getCanonicalLocales|supportedValuesOf)\b/g;

/** The name of this package is this very package, whatever the handler has beside it. */
const own = (source) => ({
  name: "own",
  setup({ onResolve }) {
    onResolve({ filter: /^@shardloom\/guest(\/|$)/ }, ({ path }) => ({ path: fileURLToPath(import.meta.resolve(path)) }));
    onResolve({ filter: /^shardloom-handler$/ }, () => ({ path: source }));
  },
});

/** Has text stand for files of the SDK. */
const standIns = (texts) => ({
  name: "stand-ins",
  setup({ onLoad }) {
    const found = new Map(Object.entries(texts).map(([path, contents]) => [join(SDK, path), contents]));
    onLoad({ filter: /\.js$/ }, ({ path }) => (found.has(path) ? { contents: found.get(path), resolveDir: dirname(path) } : undefined));
  },
});

/** Has the SDK do with `COMMON`: it needs no more of wasi:keyvalue than its first draft has. */
const WITHIN_COMMON = [
  interfaces((name, importer) => (importer.startsWith(join(SDK, "src", sep)) ? name.replace("-draft2", "-draft") : name)),
  standIns({
    "src/mistake.js": 'export * from "./mistake-common.js";',
    // Its own imports make a circle, which is in every bundle. This import is there only if a handler uses it.
    "src/web/console.js": `export { log as console } from "${LOG}";`,
  }),
];

/**
 * Looks at what a handler is made of. Gives `notes` for its author, and `bundle(entry)`, which bundles it behind a module of `src/entry`.
 * That gives the `script`, its `places`, and its `imports` of the host: those that most hosts have, where they are enough.
 */
export async function survey(handler, minify) {
  const [source, project] = await Promise.all([realpath(handler), realpath(process.env.SHARDLOOM_PROJECT || ".")]);
  const plain = await bundleWith({ entry: "built", project, fetch: "no-fetch", minify, plugins: [interfaces(), own(source)] });
  if (process.env.SHARDLOOM_PROJECT) refuseStrangers(project, plain.inputs);
  const isHttp = plain.imports.includes(HTTP);
  const [named, notes] = [new Named(), new Set()];
  for (const path of plain.used.filter((path) => !path.startsWith(join(SDK, "src", sep)) && !POLYFILLS.test(path))) {
    const [text, isOwn] = [readFileSync(path, "utf8"), !path.includes(`${sep}node_modules${sep}`)];
    named.add(isOwn ? namedBy(text) : usedBy(text));
    for (const [name] of isOwn ? text.matchAll(INTL_ABSENT) : []) notes.add(`components do not support ${name}: install a polyfill, such as one from FormatJS`);
  }
  if (!isHttp && plain.script.includes(NO_FETCH)) {
    notes.add("fetch throws in a shard handler: only HTTP components can send requests. Create one with `shardloom new --http`");
  }
  const plugins = [standIns({ "src/web/locales.js": named.module() }), own(source)];
  async function bundle(entry) {
    const settings = { entry, project, fetch: isHttp ? "fetch" : "no-fetch", minify };
    const common = isHttp && (await bundleWith({ ...settings, plugins: [...WITHIN_COMMON, ...plugins] }));
    return common && common.imports.every((one) => COMMON.includes(one)) ? common : bundleWith({ ...settings, plugins: [interfaces(), ...plugins] });
  }
  return { notes: [...notes], bundle };
}

async function bundleWith({ entry, project, fetch, minify, plugins }) {
  const { outputFiles, metafile } = await build({
    entryPoints: [join(SDK, `src/entry/${entry}.js`)],
    bundle: true,
    format: "esm",
    target: "es2022",
    minify,
    write: false,
    // Nothing is written there: the map names sources from it.
    outfile: join(project, "bundle.js"),
    sourcemap: "external",
    metafile: true,
    logLevel: "silent",
    inject: [...WEB, fetch].map((name) => join(SDK, `src/web/${name}.js`)),
    define: {
      ...Object.fromEntries(GLOBALS.map((name) => [`globalThis.${name}`, name])),
      // Packages choose by it which of their files are bundled.
      "process.env.NODE_ENV": '"production"',
    },
    plugins,
  });
  const outputs = Object.values(metafile.outputs);
  const used = outputs.flatMap((output) => Object.entries(output.inputs)).filter(([, { bytesInOutput }]) => bytesInOutput > 0);
  const [map, script] = outputFiles.map((file) => file.text);
  return {
    script,
    places: placesOf(JSON.parse(map), project, SDK),
    imports: [...new Set(outputs.flatMap((output) => output.imports).map((one) => one.path))],
    inputs: Object.keys(metafile.inputs),
    // What is imported as text is no code.
    used: used.filter(([path]) => metafile.inputs[path].with?.type !== "text").map(([path]) => resolve(path)).filter((path) => existsSync(path)),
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
    return existsSync(manifest) && JSON.parse(readFileSync(manifest, "utf8")).workspaces !== undefined;
  };
  for (const path of inputs.map((input) => resolve(input))) {
    if (path.startsWith(project + sep) || path.startsWith(SDK) || !path.includes(packages)) continue;
    const [owner] = path.split(packages);
    if (project.startsWith(owner + sep) && isWorkspace(owner)) continue;
    throw new Error(`${path} is installed outside the project: run \`npm install PACKAGE\` in ${project}`);
  }
}
