// `env` and `exports`.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { setting, settings } from "../setting.js";
import { DurableObjectNamespace } from "./namespace.js";
import { unsupportedObject } from "./unsupported.js";
import { parseVariable } from "./variable.js";
import { assets } from "./worker/assets.js";

/** @type {Record<string, unknown>} */
export const exports = { default: unsupportedObject("calls to the Worker through exports.default") };
for (const name of manifest.classes) exports[name] = new DurableObjectNamespace(name);

/** @type {Record<string, unknown>} */
const bindings = {};
for (const [name, className] of Object.entries(manifest.namespaces)) bindings[name] = exports[className];
for (const [name, field] of Object.entries(manifest.missingBindings)) bindings[name] = unsupportedObject(`the binding ${name} (${field})`);
if (manifest.assetsBinding !== undefined) bindings[manifest.assetsBinding] = assets;

/** @param {string | symbol} name */
function read(name) {
  if (typeof name === "symbol" || name in bindings) return Reflect.get(bindings, name);
  const text = setting(name, Error);
  const type = manifest.varTypes[name];
  if (text === undefined || type === undefined) return text;
  // Each read must return the same object.
  return (bindings[name] = parseVariable(name, type, text));
}

/** Omits the values that the build adds for the CLI and the node. */
const settingNames = () => settings().map(([name]) => name).filter((name) => name !== "SHARDLOOM_CLASSES" && name !== "SHARDLOOM_CRONS");

/** The bindings, followed by the configuration values and secrets. Those are read on demand, because the build has none. */
export const env = new Proxy(bindings, {
  get: (_, name) => bindings[/** @type {string} */ (name)] ?? read(name),
  set: (_, name, value) => Reflect.set(bindings, name, value),
  has: (_, name) => read(name) !== undefined,
  ownKeys: () => [...new Set([...Reflect.ownKeys(bindings), ...settingNames()])],
  getOwnPropertyDescriptor(_, name) {
    if (name in bindings) return Reflect.getOwnPropertyDescriptor(bindings, name);
    const value = read(name);
    return value === undefined ? undefined : { value, enumerable: true, configurable: true, writable: true };
  },
});
