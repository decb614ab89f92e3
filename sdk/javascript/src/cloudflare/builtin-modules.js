// `process.getBuiltinModule`, which the Node.js polyfills of Cloudflare's Vite plugin call when they load.

import { process } from "../node/process.js";
import { unsupported } from "./unsupported.js";

/**
 * The build adds the modules that the code names.
 *
 * @type {Map<string, unknown>}
 */
export const builtinModules = new Map();

/** @param {string} name */
function getBuiltinModule(name) {
  const module = builtinModules.get(name.startsWith("node:") ? name : `node:${name}`);
  if (module === undefined) throw unsupported(`process.getBuiltinModule("${name}")`, "import the module");
  return module;
}

Object.assign(process, { getBuiltinModule });
