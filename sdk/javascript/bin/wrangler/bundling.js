// Bundles the handlers of a generated project as Wrangler would. Every build loads this, so it imports no parser.

/// <reference types="node" />
/// <reference path="../../src/cloudflare/manifest.d.ts" />

import { existsSync, readFileSync } from "node:fs";
import { dirname, extname, join, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";

import { readTextFile } from "../text-files.js";

/**
 * @typedef {object} BuildSettings The fields of the manifest that only the build reads.
 * @property {boolean} isPrebuilt Whether `main` already contains its packages.
 * @property {string | undefined} jsxFactory
 * @property {string | undefined} jsxFragment
 */
/** @typedef {import("shardloom-cloudflare/manifest").Manifest & BuildSettings} Manifest */

/** Marks a directory as generated. */
export const MANIFEST_FILE = "cloudflare-manifest.json";

const SDK = fileURLToPath(new URL("../../", import.meta.url));
const SOURCES = join(SDK, "src/cloudflare", sep);
const OPTIONAL_MODULES = ["cloudflare:email", "cloudflare:sockets", "cloudflare:workflows"];
/** The namespace of the modules that each provide one result of `process.getBuiltinModule`. */
const BUILTIN = "shardloom-builtin";
/** A module's name as the argument of any call, because a minifier renames `getBuiltinModule`. */
const BUILTIN_ARGUMENT = /(?<=(?<!\bimport|\brequire)\(\s*["'`])node:[\w/]+(?=["'`],?\s*\))/g;

/** @type {(directory: string) => Manifest | undefined} */
export function readManifest(directory) {
  const path = join(directory, MANIFEST_FILE);
  return existsSync(path) ? JSON.parse(readFileSync(path, "utf8")) : undefined;
}

/** @type {(directory: string) => string | undefined} */
function enclosingPackage(directory) {
  if (existsSync(join(directory, "package.json"))) return directory;
  return dirname(directory) === directory ? undefined : enclosingPackage(dirname(directory));
}

/**
 * Bundles the modules that prebuilt code gets from `process.getBuiltinModule`.
 *
 * @param {import("esbuild").PluginBuild} build
 */
function provideBuiltinModules({ onResolve, onLoad }) {
  onLoad({ filter: /\.m?js$/, namespace: "file" }, ({ path, with: attributes }) => {
    if (attributes.type !== undefined || path.startsWith(SDK) || path.includes(`${sep}node_modules${sep}`)) return undefined;
    const source = readTextFile(path);
    if (!source.includes("getBuiltinModule")) return undefined;
    // Imports are hoisted, and at the end they do not shift any line.
    return { contents: [source, ...Array.from(new Set(source.match(BUILTIN_ARGUMENT)), (name) => `import "${BUILTIN}:${name}";`)].join("\n") };
  });
  onResolve({ filter: new RegExp(`^${BUILTIN}:`) }, ({ path }) => ({ path: path.slice(BUILTIN.length + 1), namespace: BUILTIN }));
  onLoad({ filter: /./, namespace: BUILTIN }, ({ path }) => ({
    contents: `import builtin from "${path}"; import { builtinModules } from "./builtin-modules.js"; builtinModules.set("${path}", builtin);`,
    resolveDir: SOURCES,
  }));
}

/** @type {(manifest: Manifest, directory: string) => import("esbuild").Plugin} */
const plugin = (manifest, directory) => ({
  name: "cloudflare",
  setup(build) {
    const { initialOptions, onResolve, onLoad, resolve: resolveImport } = build;
    initialOptions.conditions = ["workerd", ...(initialOptions.conditions ?? [])];
    initialOptions.define = { ...initialOptions.define, ...manifest.define };
    if (manifest.jsxFactory) initialOptions.jsxFactory = manifest.jsxFactory;
    if (manifest.jsxFragment) initialOptions.jsxFragment = manifest.jsxFragment;

    for (const [name, target] of Object.entries(manifest.alias)) {
      onResolve({ filter: /^[^.]/ }, ({ path, kind, pluginData }) => {
        if (path !== name || pluginData === "aliased") return undefined;
        return resolveImport(target, { kind, resolveDir: resolve(directory, manifest.directory), pluginData: "aliased" });
      });
    }
    onResolve({ filter: /^shardloom-cloudflare\/manifest$/ }, () => ({ path: join(directory, MANIFEST_FILE) }));
    onResolve({ filter: /^shardloom-cloudflare\// }, ({ path }) => ({ path: path.replace("shardloom-cloudflare/", () => SOURCES), sideEffects: true }));
    onResolve({ filter: /^cloudflare:/ }, ({ path, importer }) => {
      if (path === "cloudflare:workers") return { path: join(SOURCES, "modules/workers.js") };
      const mayBeUnused = manifest.allowsMissing || manifest.isPrebuilt || importer.includes(`${sep}node_modules${sep}`);
      if (mayBeUnused && OPTIONAL_MODULES.includes(path)) return { path: join(SOURCES, "modules/missing.js") };
      return { errors: [{ text: `Shardloom does not support the module ${path}` }] };
    });

    const extensions = Object.keys(manifest.moduleTypes).map((extension) => extension.slice(1));
    onLoad({ filter: new RegExp(`\\.(${extensions.join("|")})$`), namespace: "file" }, ({ path }) => {
      if (manifest.moduleTypes[extname(path)] === "Text") return { contents: readTextFile(path), loader: "text" };
      return { contents: `export default Uint8Array.fromBase64("${readFileSync(path, "base64")}").buffer;` };
    });
    if (manifest.isPrebuilt) provideBuiltinModules(build);
  },
});

/**
 * If a handler was generated from a Wrangler project, returns its esbuild plugin and the directory that owns its packages.
 *
 * @param {string} handler
 */
export function wranglerBundling(handler) {
  const directory = dirname(resolve(handler));
  const manifest = readManifest(directory);
  if (manifest === undefined) return undefined;
  const root = resolve(directory, manifest.directory);
  return { plugin: plugin(manifest, directory), project: enclosingPackage(root) ?? root };
}
