// Errors for the parts of Cloudflare's API that Shardloom lacks.

import { log } from "../log.js";

/**
 * Logs the error as well as returning it, because programs often catch and hide errors.
 *
 * @param {string} feature
 * @param {string} [advice]
 */
export function unsupported(feature, advice) {
  const message = `Shardloom does not support ${feature}${advice ? `: ${advice}` : ""}`;
  log.warn?.(message);
  return new Error(message);
}

/**
 * Returns a function that throws when it is called or constructed.
 *
 * @param {string} feature
 * @param {string} [advice]
 */
export function unsupportedFunction(feature, advice) {
  return function () {
    throw unsupported(feature, advice);
  };
}

/** Libraries read these from every binding, to serialize it or to find namespaces. */
const PROBED_PROPERTIES = ["then", "toJSON", "idFromName"];

/**
 * Returns an object whose members throw when they are read.
 *
 * @param {string} feature
 */
export function unsupportedObject(feature) {
  return new Proxy({}, {
    get(target, name) {
      if (typeof name === "symbol" || name in target || PROBED_PROPERTIES.includes(name)) return Reflect.get(target, name);
      throw unsupported(feature);
    },
  });
}
