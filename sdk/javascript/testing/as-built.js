// Loads modules as the build takes them: TypeScript, files as text, imports without an ending. The handler's own
// modules get the guest's `process.env` and `Intl`, and nothing that Node.js alone has, also outside of their functions. They and
// the packages that they import get the SDK's globals.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";
import { relative, sep } from "node:path";
// An `import()` during a call runs these hooks while the global `URL` is the guest's.
import { URL, fileURLToPath, pathToFileURL } from "node:url";

import { GLOBALS } from "../bin/globals.js";
import { POLYFILLS } from "../bin/polyfills.js";
import { readTextFile } from "../bin/text-files.js";
import { runBundler } from "./bundler.js";
import { MENTIONS_NODE_GLOBAL, NODE_GLOBALS, NODE_GLOBAL_NAMES, bundledSource, resolveBundled } from "./packages.js";

const here = (path) => new URL(path, import.meta.url).href;
const OF_SDK = ["../bin/", "../src/", "./"].map(here);
/** Tests and what stands beside them, by their names. */
const TEST_FILE = /(^|\/)(tests?\/[^/]*$|test[.-][^/]*$)|[._-](test|spec)\.[^/]*$/;
const importing = (specifiers) => new RegExp(`(from|import)\\s*\\(?["'](${specifiers})["']`);
/** What no module of a handler imports. */
const TEST_IMPORT = importing("node:test|@shardloom/guest/testing");
/** Both handlers and the helpers of tests import these. */
const NODE_IMPORT = importing(`node:.*?|${builtinModules.join("|")}`);
/** Globals of Node.js that a guest has not. */
const OF_NODE = ["BroadcastChannel", "WebAssembly", "WebSocket", "localStorage", "sessionStorage"];
const NODE_DEFINED = Object.fromEntries(NODE_GLOBAL_NAMES.flatMap((name) => ["", "globalThis.", "global."].map((object) => [object + name, `__shardloomNode.${name}`])));
const DEFINED = {
  // `typeof` finds them undefined, and any other use is an error that says why.
  ...Object.fromEntries(OF_NODE.map((name) => [name, `${name}_which_a_guest_has_not`])),
  Intl: "__shardloomIntl",
  "process.env": "__shardloomEnv",
  "process.env.NODE_ENV": '"production"',
};
const MENTIONS = new RegExp(`\\b(Intl|process|${OF_NODE.join("|")})\\b`);
const WEB = GLOBALS.filter(({ ofNode }) => !ofNode).flatMap(({ names }) => names).filter((name) => name !== "console" && name !== "self");
const WEB_DEFINED = Object.fromEntries(WEB.flatMap((name) => [name, `globalThis.${name}`].map((key) => [key, `__shardloomWeb.${name}`])));
const MENTIONS_WEB = new RegExp(`\\b(${WEB.join("|")})\\b`);
/** Node.js cannot parse decorators. */
const DECORATOR = /(^|[;{}]|\*\/|\bexport|\bdefault)\s*@[\w$(]/m;
const IMPORTS_HOST = /["'](@shardloom\/guest|wasi:|shardloom:)/;

/** The handler's own modules, and the modules that they import directly or indirectly. */
const ofGuest = new Set();

export function resolveAsBuilt(specifier, context, next) {
  const parent = context.parentURL ?? "";
  const isOfProject = parent.startsWith("file:") && !parent.includes("/node_modules/") && !OF_SDK.some((part) => parent.startsWith(part));
  let url = isOfProject ? resolveBundled(specifier, fileURLToPath(parent), isHandlerCode) : undefined;
  if (bundledSource(parent) !== undefined && /^(\.|file:)/.test(specifier)) url = new URL(specifier, parent).href;
  const resolved = url === undefined ? resolveFile(specifier, context, next) : { url, shortCircuit: true };
  if (ofGuest.has(context.parentURL)) ofGuest.add(resolved.url);
  return resolved;
}

/** Whether a file of the project is part of the handler, and not a test or its helper. */
function isHandlerCode(path, isImportedByHandler) {
  const source = readTextFile(path);
  if (TEST_FILE.test(relative(".", path).replaceAll(sep, "/")) || TEST_IMPORT.test(source)) return false;
  return isImportedByHandler || ofGuest.has(pathToFileURL(path).href) || IMPORTS_HOST.test(source) || !NODE_IMPORT.test(source);
}

function resolveFile(specifier, context, next) {
  if (!specifier.startsWith(".") || !context.parentURL?.startsWith("file:") || context.parentURL.includes("/node_modules/")) return next(specifier, context);
  const endings = [".ts", ".js", "/index.ts", "/index.js"].map((ending) => specifier + ending);
  const names = /\.m?js$/.test(specifier) ? [specifier, specifier.replace(/js$/, "ts")] : endings;
  return next(names.find((name) => existsSync(new URL(name, context.parentURL))) ?? specifier, context);
}

export function loadAsBuilt(url, context, next) {
  if (!url.startsWith("file:") || OF_SDK.some((part) => url.startsWith(part)) || POLYFILLS.test(url)) return next(url, context);
  const path = fileURLToPath(url);
  const made = (source) => ({ format: "module", source, shortCircuit: true });
  if (context.importAttributes?.type === "text" || path.endsWith(".sql")) return made(`export default ${JSON.stringify(readTextFile(path))};`);
  const isPackage = url.includes("/node_modules/");
  if (path.endsWith(".json") && !isPackage) return made(`export default JSON.parse(${JSON.stringify(readTextFile(path))});`);
  const isTyped = /\.m?ts$/.test(path);
  const bundled = bundledSource(url);
  const loaded = bundled !== undefined || isTyped ? made(bundled ?? readTextFile(path)) : next(url, context);
  if (loaded.format !== "module") return loaded;
  const source = Buffer.from(loaded.source).toString().replace(/^#!/, "//");
  const isOwn = !isPackage && isHandlerCode(path, false);
  const usesNode = isOwn && MENTIONS_NODE_GLOBAL.test(readTextFile(path));
  const isChanged = usesNode || (isOwn && MENTIONS.test(source));
  if (isOwn || bundled !== undefined) ofGuest.add(url);
  const usesWeb = (isOwn || (isPackage && ofGuest.has(url))) && MENTIONS_WEB.test(source);
  let banner = isChanged ? `import { Intl as __shardloomIntl } from "${here("../src/intl/index.js")}";` : "";
  // Top-level code may use the host before the test has imported it.
  if (isChanged || usesWeb || (ofGuest.has(url) && IMPORTS_HOST.test(source))) banner += `import "${here("./world.js")}";`;
  if (usesWeb) banner += `import { web as __shardloomWeb } from "${here("./guest.js")}";`;
  if (usesNode) banner += `import * as __shardloomNode from "${NODE_GLOBALS}";`;
  if (isChanged) banner += `import { "process.env" as __shardloomEnv } from "${here("../src/web/env.js")}";`;
  if (!isTyped && !isChanged && !usesWeb && (isPackage || !DECORATOR.test(source))) return made(banner + source);
  const { code } = runBundler("transform", source, {
    loader: isTyped ? "ts" : "js",
    target: "es2022",
    supported: { "import-attributes": true },
    tsconfigRaw: existsSync("tsconfig.json") ? readTextFile("tsconfig.json") : {},
    sourcefile: url,
    sourcemap: "inline",
    banner,
    define: { ...(isChanged && DEFINED), ...(usesNode && NODE_DEFINED), ...(usesWeb && WEB_DEFINED) },
  });
  return made(code);
}
