// Validates node URLs, and builds request targets (path and query).

import { lacksText, percentEncode } from "./text.js";

/** @typedef {import("./client.js").Params} Params */

/** @param {string} server */
export function nodeOrigin(server) {
  const url = URL.canParse(server) ? new URL(server) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.pathname !== "/" || url.search || url.hash) {
    throw new TypeError(`${JSON.stringify(server)} is not a valid node URL: expected http://HOST:PORT`);
  }
  return url.origin;
}

/** @param {unknown} key */
export function keyText(key) {
  if (typeof key === "string") return key;
  // All such requests would share one object.
  if (lacksText(key) || (typeof key === "object" && String(key).includes("[object "))) {
    throw new TypeError(`the key must be a string, not ${key}`);
  }
  return String(key);
}

/**
 * Returns the target for a method of a shard handler.
 * @param {string} workload
 * @param {string} key
 * @param {string} method
 * @param {Params} [params]
 */
export function callTarget(workload, key, method, params) {
  const text = keyText(key);
  const pairs = pairsOf(params);
  const reserved = pairs.find(([name]) => name === "method" || name === "key");
  if (reserved) throw new TypeError(`the URL parameter "${reserved[0]}" is reserved`);
  if (method !== "") pairs.unshift(["method", method]);
  return withQuery(`/v1/call/${segment("workload", workload)}/${segment("key", text)}`, pairs);
}

/**
 * Like `callTarget`, but accepts the keys `.` and `..`, because a gateway's keys often come from its visitors.
 * @param {string} workload
 * @param {string} key
 * @param {string} method
 * @param {Params} [params]
 */
export function innerTarget(workload, key, method, params) {
  if (key !== "." && key !== "..") return callTarget(workload, key, method, params);
  return withQuery(callTarget(workload, "", method, params), [["key", key]]);
}

/**
 * Returns the target with which a gateway lists a workload's keys.
 * @param {string} workload
 * @param {{ prefix: string, after: string | undefined, limit: number | undefined }} query
 */
export function keysTarget(workload, query) {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined);
  return withQuery(`/v1/keys/${segment("workload", workload)}`, pairs.map(([name, value]) => [name, String(value)]));
}

/**
 * Returns the target for a path of an HTTP component.
 * @param {string} workload
 * @param {string} path
 * @param {Params} [params]
 */
export function componentTarget(workload, path, params) {
  return pathTarget(`/w/${segment("workload", workload)}`, path, params);
}

/**
 * Returns the target for a path under `root`, which is empty for a gateway's own host.
 * @param {string} root
 * @param {string} path
 * @param {Params} [params]
 */
export function pathTarget(root, path, params) {
  const url = new URL(root + path, "http://node");
  // The first test also catches `..`, which would send the token to another workload.
  if (!url.href.startsWith(`http://node${root}/`) || !path.startsWith("/") || path.includes("#")) {
    throw new TypeError(`${JSON.stringify(path)} is not a valid path: expected /PATH or /PATH?QUERY`);
  }
  return withQuery(url.pathname + url.search, pairsOf(params));
}

/**
 * Omits the parameters that are undefined or null, which `URLSearchParams` would turn into text.
 *
 * @param {Params} [params]
 */
export function pairsOf(params) {
  if (params === undefined) return [];
  if (typeof params !== "object" || params === null) return [...new URLSearchParams(params ?? "")];
  const pairs = Symbol.iterator in params ? [...params] : Object.entries(params);
  return [...new URLSearchParams(/** @type {string[][]} */ (pairs.filter(([, value]) => value !== undefined && value !== null)))];
}

/**
 * Encodes a space as `%20`, because not every decoder understands the `+` of `URLSearchParams`.
 * @param {string} target
 * @param {string[][]} pairs
 */
function withQuery(target, pairs) {
  const query = pairs.map(([name, value]) => `${encodeURIComponent(name)}=${percentEncode(name, value)}`).join("&");
  return query === "" ? target : `${target}${target.includes("?") ? "&" : "?"}${query}`;
}

/**
 * @param {string} argument
 * @param {string} text
 */
function segment(argument, text) {
  // URLs treat these as relative segments, even if they are percent-encoded.
  if (text === "." || text === "..") throw new TypeError(`fetch cannot send the key ${JSON.stringify(text)}`);
  return percentEncode(argument, text);
}
