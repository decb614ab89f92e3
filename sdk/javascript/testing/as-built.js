// Loads modules as the build takes them, on any Node.js: TypeScript, files as text, imports without an ending. The handler's own
// modules get the guest's `process.env` and `Intl`, and nothing that Node.js alone has, also outside of their functions. They and
// the packages that they import get the SDK's globals.

import { existsSync, readFileSync } from "node:fs";
import { builtinModules } from "node:module";
import { relative, sep } from "node:path";
import { fileURLToPath } from "node:url";

import { GLOBALS } from "../bin/globals.js";
import { namedBy, usedBy } from "../bin/intl/named.js";
import { POLYFILLS } from "../bin/polyfills.js";

const here = (path) => new URL(path, import.meta.url).href;
const OF_SDK = ["../bin/", "../src/", "./"].map(here);
/** Tests and what stands beside them, by their names. */
const TEST_FILE = /(^|\/)(tests?\/[^/]*$|test[.-][^/]*$)|[._-](test|spec)\.[^/]*$/;
/** What no module of a handler imports. */
const TEST_IMPORT = new RegExp(`(from|import)\\s*\\(?["'](node:.*?|@shardloom/guest/testing|${builtinModules.join("|")})["']`);
/** Globals of Node.js that a guest has not. */
const OF_NODE = ["BroadcastChannel", "Buffer", "WebAssembly", "WebSocket", "global", "process"];
const DEFINED = {
  // `typeof` finds them undefined, and any other use is an error that says why.
  ...Object.fromEntries(OF_NODE.map((name) => [name, `${name}_which_a_guest_has_not`])),
  Intl: "__shardloom.Intl",
  "process.env": "__shardloomEnv",
  "process.env.NODE_ENV": '"production"',
};
const MENTIONS = new RegExp(`\\b(Intl|${OF_NODE.join("|")})\\b`);
const WEB = GLOBALS.flatMap(({ names }) => names).filter((name) => name !== "console" && name !== "self");
const WEB_DEFINED = Object.fromEntries(WEB.flatMap((name) => [name, `globalThis.${name}`].map((key) => [key, `__shardloomWeb.${name}`])));
const MENTIONS_WEB = new RegExp(`\\b(${WEB.join("|")})\\b`);
const IMPORTS_HOST = /["'](@shardloom\/guest|wasi:|shardloom:)/;

/** The handler's own modules, and the modules that they import directly or indirectly. */
const ofGuest = new Set();

export async function resolveAsBuilt(specifier, context, next) {
  const resolved = await resolveFile(specifier, context, next);
  if (ofGuest.has(context.parentURL)) ofGuest.add(resolved.url);
  return resolved;
}

async function resolveFile(specifier, context, next) {
  if (!specifier.startsWith(".") || !context.parentURL?.startsWith("file:") || context.parentURL.includes("/node_modules/")) return next(specifier, context);
  const endings = [".ts", ".js", "/index.ts", "/index.js"].map((ending) => specifier + ending);
  const names = /\.m?js$/.test(specifier) ? [specifier, specifier.replace(/js$/, "ts")] : endings;
  return next(names.find((name) => existsSync(new URL(name, context.parentURL))) ?? specifier, context);
}

export async function loadAsBuilt(url, context, next) {
  if (!url.startsWith("file:") || OF_SDK.some((part) => url.startsWith(part)) || POLYFILLS.test(url)) return next(url, context);
  const path = fileURLToPath(url);
  const made = (source) => ({ format: "module", source, shortCircuit: true });
  if (context.importAttributes?.type === "text") return made(`export default ${JSON.stringify(textOf(path))};`);
  const isPackage = url.includes("/node_modules/");
  if (path.endsWith(".json") && !isPackage) return made(`${naming(namedBy(textOf(path)))}export default JSON.parse(${JSON.stringify(textOf(path))});`);
  const isTyped = /\.m?ts$/.test(path);
  const loaded = isTyped ? made(textOf(path)) : await next(url, context);
  if (loaded.format !== "module") return loaded;
  const source = Buffer.from(loaded.source).toString().replace(/^#!/, "//");
  const isOwn = !isPackage && !TEST_FILE.test(relative(".", path).replaceAll(sep, "/")) && !TEST_IMPORT.test(source);
  const isChanged = isOwn && MENTIONS.test(source);
  if (isOwn) ofGuest.add(url);
  const usesWeb = (isOwn || (isPackage && ofGuest.has(url))) && MENTIONS_WEB.test(source);
  let banner = naming(isOwn ? namedBy(source) : usedBy(source));
  // Top-level code may use the host before the test has imported it.
  if (isChanged || usesWeb || (ofGuest.has(url) && IMPORTS_HOST.test(source))) banner += `import "${here("./world.js")}";`;
  if (usesWeb) banner += `import { web as __shardloomWeb } from "${here("./guest.js")}";`;
  if (isChanged) banner += `import { "process.env" as __shardloomEnv } from "${here("../src/web/env.js")}";`;
  if (!isTyped && !isChanged && !usesWeb) return made(banner + source);
  const { transform } = await import("esbuild");
  const { code } = await transform(source, {
    loader: isTyped ? "ts" : "js",
    target: "es2022",
    supported: { "import-attributes": true },
    tsconfigRaw: existsSync("tsconfig.json") ? textOf("tsconfig.json") : {},
    sourcefile: url,
    sourcemap: "inline",
    banner,
    define: { ...(isChanged && DEFINED), ...(usesWeb && WEB_DEFINED) },
  });
  return made(code);
}

/** Without the mark that some editors begin a file with, as the build reads it. */
const textOf = (path) => readFileSync(path, "utf8").replace(/^\ufeff/, "");

/** The beginning of a module that says what it has named; it has no line of its own. */
function naming(named) {
  return `import * as __shardloom from "${here("./own-modules.js")}"; __shardloom.named.add(${JSON.stringify(named)});`;
}
