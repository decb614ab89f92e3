// Bundles the npm packages and Node.js modules that a handler imports, with the options of the build. Tests then run the
// same files of a package as a node does, on the same polyfills.

/// <reference types="node" />

import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";

import { GLOBALS } from "../bin/globals.js";
import { builtinName } from "../bin/node-modules.js";
import { runBundler } from "./bundler.js";

/** @typedef {(path: string, isImportedByHandler: boolean) => boolean} IsHandlerCode */

/** The directory of the bundles. It does not exist on disk. */
export const OUTPUT = resolve("node_modules/.shardloom");
/** The specifiers that are neither paths, nor URLs, nor the SDK, nor interfaces of the host. */
export const BARE = /^(?![./]|@shardloom\/guest(\/|$)|(?!node:)[\w-]+:)/;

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
export function resolveBundled(specifier, importer, isHandlerCode) {
  if (!BARE.test(specifier) || (builtinName(specifier) && !isHandlerCode(importer, false))) return undefined;
  if (!imports.has(importer)) bundle(scan(importer, isHandlerCode));
  const entry = entries.get(specifier === NODE_GLOBALS ? specifier : (imports.get(importer)?.get(specifier) ?? ""));
  return entry?.isCommonJs ? withNamedExports(entry.url, importer) : entry?.url;
}

/**
 * Follows the imports among a project's files. Returns the targets that handler code imports and that have no bundle yet.
 *
 * @param {string} start
 * @param {IsHandlerCode} isHandlerCode
 */
function scan(start, isHandlerCode) {
  let found;
  try {
    found = runBundler("findImports", start);
  } catch (error) {
    // Only Node.js has to understand a test. The handler's files are then scanned when they load.
    if (isHandlerCode(start, false)) throw error;
    imports.set(start, new Map());
    return [];
  }
  const files = new Map(found.map(({ path, files }) => [path, files]));
  const handlerFiles = new Set([...files.keys()].filter((path) => isHandlerCode(path, false)));
  for (const path of handlerFiles) {
    for (const imported of files.get(path) ?? []) if (isHandlerCode(imported, true)) handlerFiles.add(imported);
  }
  for (const { path, targets } of found) imports.set(path, targets);
  const targets = [...handlerFiles].flatMap((path) => [...(imports.get(path)?.values() ?? [])]);
  const usesGlobals = [...handlerFiles].some((path) => MENTIONS_NODE_GLOBAL.test(readFileSync(path, "utf8")));
  return [...new Set(usesGlobals ? [...targets, NODE_GLOBALS] : targets)].filter((target) => !entries.has(target));
}

/** @param {string[]} targets */
function bundle(targets) {
  if (targets.length === 0) return;
  const output = runBundler("bundle", targets, join(OUTPUT, String(entries.size)));
  for (const [url, source] of output.sources) sources.set(url, source);
  for (const { target, ...entry } of output.entries) entries.set(target, entry);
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
