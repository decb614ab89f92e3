// Reads the one project setting that the SDK applies itself, instead of the test host.

/// <reference types="node" />

import { existsSync, readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";

/**
 * Returns whether the nearest `shardloom.toml` at or above a directory sets `stream = true`.
 *
 * @param {string} start
 * @returns {boolean}
 */
export function projectStreams(start) {
  const directory = resolve(start);
  const file = join(directory, "shardloom.toml");
  if (existsSync(file)) return /^\s*(deploy\.)?stream\s*=\s*true\b/m.test(readFileSync(file, "utf8"));
  return dirname(directory) !== directory && projectStreams(dirname(directory));
}
