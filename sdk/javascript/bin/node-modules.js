// Resolves Node.js's built-in modules in a bundle.
//
// Every built-in module resolves to a generated facade with the exports that Node.js has. An export comes from
// the module's implementation in `src/node`, or is the web global of the same name. Any other function throws
// when it is called. A package therefore builds and loads even if it mentions something that cannot work.

/// <reference types="node" />

import { existsSync, readFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { dirname, join, sep } from "node:path";
import { fileURLToPath } from "node:url";

const SOURCES = fileURLToPath(new URL("../src/node/", import.meta.url));
/** The facades' directory. It does not exist on disk. */
const FACADES = join(SOURCES, "facades", sep);

/** The implementations that are in `src/node` under the module's own name. */
const OWN = `assert assert/strict async_hooks buffer console crypto events fs http module os path process stream stream/consumers
  stream/promises string_decoder timers timers/promises tty util util/types zlib`.split(/\s+/);
/** The modules for which `unenv` has a port of Node.js's code. Most of its other modules are placeholders. */
const FROM_UNENV = ["diagnostics_channel", "punycode", "querystring", "url"];
const IMPLEMENTATIONS = new Map([
  ...OWN.map((name) => /** @type {const} */ ([name, join(SOURCES, `${name}.js`)])),
  ...FROM_UNENV.map((name) => /** @type {const} */ ([name, `unenv/node/${name}`])),
  ["https", join(SOURCES, "http.js")],
]);
const ALIASES = new Map([["path/posix", "path"], ["sys", "util"]]);

/** Exports that are tables of constants, which a facade copies from Node.js. */
const TABLES = ["constants", "METHODS", "STATUS_CODES"];

/** The packages that implement the modules. */
export const NODE_POLYFILLS =
  /node_modules[\\/](@noble[\\/]hashes|assert|buffer|events|node-inspect-extracted|pako|readable-stream|string_decoder|unenv|util)[\\/]/;

/**
 * The esbuild options that select a package's build for workers and edge runtimes, or else for browsers.
 * `workerd` is not among the conditions, because such builds import `cloudflare:` modules.
 *
 * @satisfies {import("esbuild").BuildOptions}
 */
export const PACKAGE_OPTIONS = {
  platform: "browser",
  conditions: ["worker", "module"],
  define: {
    "process.env.NODE_ENV": '"production"',
    "process.env.NODE_DEBUG": "undefined",
    // Packages compute paths from these when they load.
    __dirname: '"/"',
    __filename: '"/bundle.js"',
    "import.meta.url": '"file:///bundle.js"',
  },
};

/**
 * Returns the name of the built-in module that a specifier refers to, if any.
 *
 * @param {string} specifier
 */
export function builtinName(specifier) {
  // `readable-stream` asks for the npm package of that name, which has its own `nextTick`.
  if (specifier === "process/") return "process";
  if (!specifier.startsWith("node:") && !isBuiltin(specifier)) return undefined;
  const name = specifier.replace(/^node:/, "");
  return ALIASES.get(name) ?? name;
}

/**
 * Loads a built-in module without its warnings. That Node.js deprecates `punycode`, for example, does not affect a handler.
 *
 * @param {string} name
 * @returns {Record<string, unknown>}
 */
function builtinExports(name) {
  const { emitWarning } = process;
  process.emitWarning = () => {};
  try {
    return Object(process.getBuiltinModule(`node:${name}`));
  } finally {
    process.emitWarning = emitWarning;
  }
}

/**
 * Returns the source of a module's facade.
 *
 * @param {string} name
 */
function facade(name) {
  const original = builtinExports(name);
  const implementation = IMPLEMENTATIONS.get(name);
  const keys = Object.keys(original).filter((key) => /^[a-z]\w*$/i.test(key) && key !== "default");

  /** @param {string} key */
  function fallback(key) {
    if (key === "promises") return `require("node:${name}/promises")`;
    // Reading a deprecated property prints a warning, so only the descriptor is examined.
    const { value, get } = Object.getOwnPropertyDescriptor(original, key) ?? {};
    if (name === "process") return typeof value === "function" ? `unsupported("process", "${key}")` : "undefined";
    if (TABLES.includes(key)) return JSON.stringify(original[key]);
    if (typeof value === "number") return String(value);
    const missing = get || typeof value === "function" ? `unsupported("${name}", "${key}")` : "undefined";
    const isGlobal = name !== "crypto" && key in globalThis && original[key] === Reflect.get(globalThis, key);
    return isGlobal ? `(typeof ${key} === "undefined" ? ${missing} : ${key})` : missing;
  }

  /** @type {(expression: string) => string} */
  const ifUsed = (expression) => `/* @__PURE__ */ (() => ${expression})()`;
  const from = JSON.stringify(implementation);
  return [
    `import { unsupported } from "./errors.js";`,
    implementation ? `import * as own from ${from}; export * from ${from};` : "const own = {};",
    ...keys.map((key) => `const $${key} = ${ifUsed(`own.${key} ?? own.default?.${key} ?? ${fallback(key)}`)}; export { $${key} as ${key} };`),
    `export default ${ifUsed(`own.default ?? { ...own, ${keys.map((key) => `${key}: $${key}`).join(", ")} }`)};`,
  ].join("\n");
}

/**
 * Whether the package in a directory replaces or disables a module in the `browser` field of its manifest.
 *
 * @param {string} directory
 * @param {string} specifier
 * @returns {boolean}
 */
function isReplacedForBrowsers(directory, specifier) {
  const manifest = join(directory, "package.json");
  const { name, browser } = existsSync(manifest) ? readManifest(manifest) : {};
  if (name !== undefined) return typeof browser === "object" && browser !== null && specifier in browser;
  return dirname(directory) !== directory && isReplacedForBrowsers(dirname(directory), specifier);
}

/** @param {string} path */
function readManifest(path) {
  try {
    return JSON.parse(new TextDecoder().decode(readFileSync(path)));
  } catch (cause) {
    throw new Error(`${path} is not valid JSON in UTF-8: ${/** @type {Error} */ (cause).message}`, { cause });
  }
}

/**
 * Returns the esbuild plugin.
 *
 * @returns {import("esbuild").Plugin}
 */
export function nodeModules() {
  return {
    name: "node-modules",
    setup({ onResolve, onLoad }) {
      onResolve({ filter: /^(node:.+|[a-z_\d]+(\/[a-z]*)?)$/ }, ({ path, kind, resolveDir }) => {
        const name = builtinName(path);
        if (name === undefined || isReplacedForBrowsers(resolveDir, path)) return undefined;
        return { path: `${FACADES}${encodeURIComponent(name)}.${kind === "require-call" ? "cjs" : "mjs"}`, sideEffects: false };
      });
      onResolve({ filter: /^\.\/facades\// }, ({ path, importer }) => (importer.startsWith(FACADES) ? { path: join(SOURCES, path) } : undefined));
      onLoad({ filter: /[\\/]node_modules[\\/]node-fetch[\\/]src[\\/]index\.js$/ }, () => ({
        contents: 'export * from "./node-fetch.js"; export { default } from "./node-fetch.js";',
        resolveDir: SOURCES,
      }));
      // Password libraries such as better-auth use it, and one hash would take seconds in JavaScript.
      onLoad({ filter: /[\\/]node_modules[\\/]@noble[\\/]hashes[\\/](esm[\\/])?scrypt\.js$/ }, () => ({
        contents: 'export * from "../crypto/scrypt.js";',
        resolveDir: SOURCES,
      }));
      onLoad({ filter: /[\\/]facades[\\/][^\\/]+\.[cm]js$/ }, ({ path }) => {
        if (!path.startsWith(FACADES)) return undefined;
        const name = decodeURIComponent(path.slice(FACADES.length, -".mjs".length));
        // `require` returns the module's default export, which can be a function.
        const contents = path.endsWith(".cjs") ? `module.exports = require("./facades/${encodeURIComponent(name)}.mjs").default;` : facade(name);
        return { contents, resolveDir: SOURCES };
      });
    },
  };
}
