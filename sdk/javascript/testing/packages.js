// Bundles the npm packages and Node.js modules that a handler imports, with the options of the build. Tests then run the
// same files of a package as a node does, on the same polyfills.

/// <reference types="node" />

import { readFileSync } from "node:fs";
import { dirname, extname, join, resolve, sep } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

import { GLOBALS } from "../bin/globals.js";
import { PACKAGE_OPTIONS, builtinName, nodeModules } from "../bin/node-modules.js";
import { withoutDom } from "../bin/without-dom.js";

/** @typedef {(path: string, isImportedByHandler: boolean) => boolean} IsHandlerCode */

const SOURCES = fileURLToPath(new URL("../src/", import.meta.url));
/** The directory of the bundles. It does not exist on disk. */
const OUTPUT = resolve("node_modules/.shardloom");
/** The specifiers that are neither paths, nor URLs, nor the SDK, nor interfaces of the host. */
const BARE = /^(?![./]|@shardloom\/guest(\/|$)|(?!node:)[\w-]+:)/;

/** The specifier of a module that exports Node.js's globals. */
export const NODE_GLOBALS = "shardloom-node-globals";
export const NODE_GLOBAL_NAMES = GLOBALS.filter(({ ofNode }) => ofNode).flatMap(({ names }) => names);
export const MENTIONS_NODE_GLOBAL = new RegExp(`\\b(${NODE_GLOBAL_NAMES.join("|")})\\b(?!\\.env\\b)|\\bglobalThis\\.process\\b`);

/** @type {Map<string, Map<string, string>>} For each scanned file of the project, the target of each bare specifier. */
const imports = new Map();
/** @type {Map<string, { url: string, isCommonJs: boolean }>} The bundle of each target: a package's file, or a Node.js module. */
const entries = new Map();
/** @type {Map<string, string>} The generated sources, by URL. */
const sources = new Map();
/** Scans run one at a time, so that a target is bundled once. */
let scanning = Promise.resolve();

/** @param {string} url */
export const bundledSource = (url) => sources.get(url);

/**
 * Returns the URL of the bundle that an import in a project's file refers to, if there is one. A test shares the packages
 * that the handler imports, but gets Node.js's own modules.
 *
 * @param {string} specifier
 * @param {string} importer A path.
 * @param {IsHandlerCode} isHandlerCode
 */
export async function resolveBundled(specifier, importer, isHandlerCode) {
  if (!BARE.test(specifier) || (builtinName(specifier) && !isHandlerCode(importer, false))) return undefined;
  const scanned = scanning.then(async () => void (imports.has(importer) || (await bundle(await scan(importer, isHandlerCode)))));
  scanning = scanned.catch(() => {});
  await scanned;
  const entry = entries.get(specifier === NODE_GLOBALS ? specifier : (imports.get(importer)?.get(specifier) ?? ""));
  return entry?.isCommonJs ? withNamedExports(entry.url, importer) : entry?.url;
}

/**
 * Follows the imports among a project's files. Returns the targets that handler code imports.
 *
 * @param {string} start
 * @param {IsHandlerCode} isHandlerCode
 */
async function scan(start, isHandlerCode) {
  /** @type {Map<string, Map<string, string>>} */
  const found = new Map();
  /** @type {import("esbuild").Plugin} */
  const recorder = {
    name: "recorder",
    setup(build) {
      build.onResolve({ filter: /./ }, async ({ path, importer, resolveDir, kind, pluginData }) => {
        if (pluginData || kind === "entry-point") return undefined;
        const builtin = builtinName(path);
        const target = builtin ? `node:${builtin}` : (await build.resolve(path, { resolveDir, kind, pluginData: true })).path;
        const isPackage = Boolean(builtin) || target.includes(`${sep}node_modules${sep}`);
        if (isPackage && BARE.test(path)) found.set(importer, (found.get(importer) ?? new Map()).set(path, target));
        const isOwn = !isPackage && /\.[cm]?[jt]sx?$/.test(target) && !/^@shardloom\/guest/.test(path) && !isOfSdk(target);
        return isOwn ? { path: target } : { external: true };
      });
    },
  };
  const { build } = await import("esbuild");
  const result = await build({ ...PACKAGE_OPTIONS, ...COMMON, entryPoints: [start], plugins: [recorder] }).catch((error) => {
    // Only Node.js has to understand a test. The handler's files are then scanned when they load.
    if (isHandlerCode(start, false)) throw error;
    imports.set(start, new Map());
  });
  if (result === undefined) return [];
  const { metafile } = result;
  const files = new Map(Object.entries(metafile.inputs).map(([path, input]) => [resolve(path), input.imports.filter((one) => !one.external)]));
  const handlerFiles = new Set([...files.keys()].filter((path) => isHandlerCode(path, false)));
  for (const path of handlerFiles) {
    for (const imported of files.get(path) ?? []) if (isHandlerCode(resolve(imported.path), true)) handlerFiles.add(resolve(imported.path));
  }
  for (const path of files.keys()) imports.set(path, found.get(path) ?? new Map());
  const targets = [...handlerFiles].flatMap((path) => [...(found.get(path)?.values() ?? [])]);
  const usesGlobals = [...handlerFiles].some((path) => MENTIONS_NODE_GLOBAL.test(readFileSync(path, "utf8")));
  return [...new Set(usesGlobals ? [...targets, NODE_GLOBALS] : targets)].filter((target) => !entries.has(target));
}

/** @param {string} path */
const isOfSdk = (path) => ["bin", "src", "testing"].some((part) => path.startsWith(join(SOURCES, "..", part, sep)));

/** @satisfies {import("esbuild").BuildOptions} */
const COMMON = /** @type {const} */ ({ bundle: true, format: "esm", target: "es2022", write: false, metafile: true, outdir: OUTPUT, logLevel: "silent" });

/**
 * Leaves the rest of the SDK to the test's loader, so that its state is shared, and provides `NODE_GLOBALS`.
 *
 * @type {import("esbuild").Plugin}
 */
const sdkModules = {
  name: "sdk-modules",
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^(@shardloom\/guest(\/|$)|wasi:|shardloom:)/ }, () => ({ external: true }));
    onResolve({ filter: /^#engine$/ }, ({ importer }) => (isOfSdk(importer) ? { path: new URL("./engine.js", import.meta.url).href, external: true } : undefined));
    onResolve({ filter: /^\.\.\// }, ({ path, importer }) => {
      const target = join(dirname(importer), path);
      return isOfSdk(target) && !target.startsWith(join(SOURCES, "node", sep)) ? { path: pathToFileURL(target).href, external: true } : undefined;
    });
    onResolve({ filter: new RegExp(`^${NODE_GLOBALS}$`) }, () => ({ path: join(SOURCES, "node", `${NODE_GLOBALS}.js`), sideEffects: false }));
    onLoad({ filter: new RegExp(`${NODE_GLOBALS}\\.js$`) }, () => {
      // `inject` replaces the expressions that these exports are named after.
      const exported = (/** @type {string} */ name) => `${name}, ${name} as "globalThis.${name}", ${name} as "global.${name}"`;
      return { contents: GLOBALS.filter(({ ofNode }) => ofNode).map(({ path, names }) => `export { ${names.map(exported)} } from "./${path.replace("node/", "")}";`).join("\n") };
    });
  },
};

/** @param {string[]} targets */
async function bundle(targets) {
  if (targets.length === 0) return;
  const outdir = join(OUTPUT, String(entries.size));
  const { build } = await import("esbuild");
  const { outputFiles, metafile } = await build({
    ...PACKAGE_OPTIONS,
    ...COMMON,
    outdir,
    entryPoints: targets.map((target, index) => ({ in: target, out: String(index) })),
    splitting: true,
    sourcemap: "inline",
    inject: [NODE_GLOBALS],
    // Top-level code may use the host before the test has imported it.
    banner: { js: `import ${JSON.stringify(new URL("world.js", import.meta.url))};` },
    plugins: [sdkModules, nodeModules(), withoutDom],
  });
  for (const { path, text } of outputFiles) sources.set(pathToFileURL(path).href, text);
  const formats = new Map(Object.entries(metafile.inputs).map(([path, { format }]) => [resolve(path), format]));
  for (const [index, target] of targets.entries()) {
    const isCommonJs = formats.get(target) === "cjs" || extname(target) === ".json";
    entries.set(target, { url: pathToFileURL(join(outdir, `${index}.js`)).href, isCommonJs });
  }
}

/**
 * The exports of a CommonJS module are unknown until it runs. Returns the URL of a module that exports the property for each
 * word in the importer's source, which includes all the names that it imports.
 *
 * @param {string} url
 * @param {string} importer
 */
function withNamedExports(url, importer) {
  const words = [...new Set(readFileSync(importer, "utf8").match(/[A-Za-z_$][\w$]*/g))].filter((word) => word !== "default");
  const lines = words.map((word, index) => `const _${index} = read("${word}"); export { _${index} as "${word}" };`);
  const wrapper = `${url}.${sources.size}.js`;
  const read = "const read = (name) => (Object.hasOwn(Object(exported), name) ? exported[name] : undefined);";
  sources.set(wrapper, [`import exported from "${url}"; export default exported;`, read, ...lines].join("\n"));
  return wrapper;
}
