// The uses of esbuild in tests. They run in the worker of `bundler.js`, so their arguments and results are copied.

/// <reference types="node" />

import { dirname, extname, join, resolve, sep } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

import { build } from "esbuild";

import { GLOBALS } from "../bin/globals.js";
import { PACKAGE_OPTIONS, builtinName, nodeModules } from "../bin/node-modules.js";
import { withoutDom } from "../bin/without-dom.js";
import { BARE, NODE_GLOBALS, OUTPUT } from "./packages.js";

export { transform } from "esbuild";

const SOURCES = fileURLToPath(new URL("../src/", import.meta.url));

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

/**
 * Follows the imports among a project's files. Returns, for each file, the project's files that it imports and the target of
 * each bare specifier.
 *
 * @param {string} start
 */
export async function findImports(start) {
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
  const { metafile } = await build({ ...PACKAGE_OPTIONS, ...COMMON, entryPoints: [start], plugins: [recorder] });
  return Object.entries(metafile.inputs).map(([path, { imports }]) => ({
    path: resolve(path),
    files: imports.filter(({ external }) => !external).map((one) => resolve(one.path)),
    targets: found.get(resolve(path)) ?? /** @type {Map<string, string>} */ (new Map()),
  }));
}

/**
 * Returns the generated sources by URL, and the bundle of each target.
 *
 * @param {string[]} targets
 * @param {string} outdir
 */
export async function bundle(targets, outdir) {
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
  const formats = new Map(Object.entries(metafile.inputs).map(([path, { format }]) => [resolve(path), format]));
  return {
    sources: new Map(outputFiles.map(({ path, text }) => [pathToFileURL(path).href, text])),
    entries: targets.map((target, index) => ({
      target,
      url: pathToFileURL(join(outdir, `${index}.js`)).href,
      isCommonJs: formats.get(target) === "cjs" || extname(target) === ".json",
    })),
  };
}
