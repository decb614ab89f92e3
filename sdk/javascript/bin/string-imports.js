// Generates the modules that apply `src/well-formed.js` to the host's interfaces in a bundle.

const BATCH = ["getMany", "setMany", "deleteMany"];

/**
 * All exports of each interface that has a string parameter. A capitalized name is a resource.
 *
 * @type {Record<string, string[]>}
 */
export const STRING_IMPORTS = {
  "shardloom:shard/binary-feed@0.1.0": ["publish", "hint"],
  "shardloom:shard/calendar@0.1.0": ["repeat"],
  "shardloom:shard/ephemeral-frames@0.1.0": ["send", "broadcast"],
  "shardloom:shard/expiry@0.1.0": ["set"],
  "shardloom:shard/feed@0.1.0": ["publish", "hint", "recheck"],
  "shardloom:shard/messages@0.1.0": ["send"],
  "shardloom:shard/questions@0.1.0": ["ask"],
  "shardloom:shard/ranges@0.1.0": ["scan"],
  "shardloom:shard/sockets@0.1.0": ["send", "broadcast", "close", "attach", "attachment", "list"],
  "shardloom:shard/text@0.1.0": ["encode", "decode"],
  "shardloom:shard/timers@0.1.0": ["set", "cancel", "list"],
  "wasi:config/store@0.2.0-rc.1": ["get", "getAll"],
  "wasi:http/types@0.3.0": ["Fields", "Request", "RequestOptions", "Response"],
  "wasi:keyvalue/atomics@0.2.0-draft": ["increment"],
  "wasi:keyvalue/atomics@0.2.0-draft2": ["increment", "swap", "Cas"],
  "wasi:keyvalue/batch@0.2.0-draft": BATCH,
  "wasi:keyvalue/batch@0.2.0-draft2": BATCH,
  "wasi:keyvalue/store@0.2.0-draft": ["open", "Bucket"],
  "wasi:keyvalue/store@0.2.0-draft2": ["open", "Bucket"],
  "wasi:logging/logging@0.1.0-draft": ["log"],
};

/**
 * Returns the source of an interface's wrapper. The bundler drops unused exports, and the import along with the last one.
 *
 * @param {string} name
 */
export function wrapperOf(name) {
  const exports = STRING_IMPORTS[name] ?? [];
  const resources = exports.filter((one) => /^[A-Z]/.test(one));
  // Any export can return an instance of any of the interface's resources.
  const setup = resources.map((one) => `wrapResource(host.${one}), `).join("");
  const valueOf = (/** @type {string} */ one) => (resources.includes(one) ? `host.${one}` : `wrapFunction(host.${one})`);
  return [
    `import * as host from "${name}";`,
    'import { wrapFunction, wrapResource } from "./well-formed.js";',
    ...exports.map((one) => `export const ${one} = /* @__PURE__ */ (() => (${setup}${valueOf(one)}))();`),
  ].join("\n");
}
