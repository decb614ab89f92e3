// Resolves the host's interfaces to what `world.js` holds of each, and this package's name to this very package. Other modules
// are loaded as the build takes them.

import { URL } from "node:url";

import { GLOBALS } from "../bin/globals.js";
import { loadAsBuilt, resolveAsBuilt } from "./as-built.js";
import { loadInstance, resolveInstance } from "./module-instances.js";

const NAMES = {
  "shardloom:shard/store@0.1.0": ["store", ["get", "set", "delete", "scan"]],
  "shardloom:shard/ranges@0.1.0": ["ranges", ["scan"]],
  "shardloom:shard/timers@0.1.0": ["timing", ["set", "cancel", "list"]],
  "shardloom:shard/calendar@0.1.0": ["timing", ["repeat"]],
  "shardloom:shard/messages@0.1.0": ["posting", ["send"]],
  "shardloom:shard/expiry@0.1.0": ["expiring", ["set"]],
  "shardloom:shard/erasure@0.1.0": ["erasing", ["erase"]],
  "shardloom:shard/questions@0.1.0": ["asking", ["ask"]],
  "shardloom:shard/feed@0.1.0": ["telling", ["publish", "hint", "recheck"]],
  "shardloom:shard/binary-feed@0.1.0": ["tellingBytes", ["publish", "hint"]],
  "shardloom:shard/sockets@0.1.0": ["sockets", ["send", "broadcast", "close", "attach", "attachment", "list"]],
  "shardloom:shard/ephemeral-frames@0.1.0": ["ephemeralFrames", ["send", "broadcast"]],
  "shardloom:shard/transaction@0.1.0": ["transaction", ["discard"]],
  "wasi:clocks/monotonic-clock@0.3.0": ["waiting", ["waitFor"]],
  "shardloom:shard/shard-info@0.1.0": ["info", ["current"]],
  "shardloom:shard/placement@0.1.0": ["location", ["current"]],
  "wasi:logging/logging@0.1.0-draft": ["logging", ["log"]],
  "wasi:config/store@0.2.0-rc.1": ["settings", ["get", "getAll"]],
  "wasi:keyvalue/store@0.2.0-draft2": ["keyvalue", ["open"]],
  "wasi:keyvalue/atomics@0.2.0-draft2": ["keyvalue", ["increment"]],
  "shardloom:shard/objects@0.1.0": ["client", ["invoke"]],
  "wasi:http/client@0.3.0": ["client", ["send"]],
  "wasi:cli/exit@0.2.0": ["ending", ["exit"]],
  "wasi:random/random@0.3.0": ["random", ["getRandomBytes"]],
};
const CURRENT = new URL("./current.js", import.meta.url).href;
const WELL_FORMED = new URL("./well-formed.js", import.meta.url).href;
/** A module that exports all of the SDK's globals. */
const ALL_GLOBALS = "shardloom-test:globals";
/** Classes, not functions that ask the world: they are what they are. */
const HTTP = "wasi:http/types@0.3.0";

/** Handlers are ES modules, and their CommonJS packages are bundled. So only tests and their tools call `require`. */
const isRequired = ({ conditions }) => conditions.includes("require");

export function resolve(specifier, context, next) {
  if (isRequired(context)) return next(specifier, context);
  if (specifier === HTTP) return { url: new URL("./http.js", import.meta.url).href, shortCircuit: true };
  if (specifier === "shardloom:shard/crypto@0.1.0") return { url: new URL("./crypto.js", import.meta.url).href, shortCircuit: true };
  if (specifier === "shardloom:shard/intl@0.1.0") return { url: new URL("./intl.js", import.meta.url).href, shortCircuit: true };
  if (specifier === "shardloom:shard/sql@0.1.0") return { url: new URL("./sql.js", import.meta.url).href, shortCircuit: true };
  if (/^@shardloom\/guest(\/|$)/.test(specifier)) return next(specifier, { ...context, parentURL: import.meta.url });
  if (Object.hasOwn(NAMES, specifier) || specifier === ALL_GLOBALS) return { url: specifier, shortCircuit: true };
  return resolveInstance(specifier, context, (name, own) => resolveAsBuilt(name, own, next));
}

export function load(url, context, next) {
  if (isRequired(context)) return next(url, context);
  if (url === ALL_GLOBALS) {
    const lines = GLOBALS.filter(({ ofNode }) => !ofNode).map(({ path, names }) => `export { ${names} } from "${new URL(`../src/${path}`, import.meta.url)}";`);
    return { format: "module", source: lines.join("\n"), shortCircuit: true };
  }
  if (!Object.hasOwn(NAMES, url)) return loadInstance(url, context, (file) => loadAsBuilt(file, context, next));
  const [part, functions] = NAMES[url];
  const lines = functions.map(
    (name) => `const _${name} = wrapFunction((...args) => current.world.${part}.${name}(...args)); export { _${name} as ${name} };`,
  );
  const source = `import { current } from ${JSON.stringify(CURRENT)};\nimport { wrapFunction } from ${JSON.stringify(WELL_FORMED)};\n${lines.join("\n")}\n`;
  return { format: "module", source, shortCircuit: true };
}
