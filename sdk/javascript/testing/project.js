// Reads the project settings that the SDK applies itself, instead of the test host.

/// <reference types="node" />

import { existsSync } from "node:fs";
import { dirname, join, resolve, sep } from "node:path";

import { readTextFile } from "../bin/text-files.js";

/** Returns the test file's directory if it is inside the working directory, and otherwise the working directory. */
export function testFileDirectory() {
  const [root, directory] = [process.cwd(), dirname(resolve(process.argv[1] ?? "."))];
  return directory.startsWith(root + sep) ? directory : root;
}

/** Returns the directory whose settings apply: the working directory, or a project inside it that contains the test file. */
export function testDirectory() {
  const root = process.cwd();
  for (let directory = testFileDirectory(); directory.startsWith(root + sep); directory = dirname(directory)) {
    if (existsSync(join(directory, "shardloom.toml"))) return directory;
  }
  return root;
}

/**
 * Returns the text of the nearest `shardloom.toml` at or above a directory, or an empty string.
 *
 * @param {string} start
 * @returns {string}
 */
function projectText(start) {
  const directory = resolve(start);
  const file = join(directory, "shardloom.toml");
  if (existsSync(file)) return readTextFile(file);
  return dirname(directory) === directory ? "" : projectText(dirname(directory));
}

/**
 * Returns whether the project sets `stream = true`.
 *
 * @param {string} start
 */
export function projectStreams(start) {
  return /^\s*(deploy\.)?stream\s*=\s*true\b/m.test(projectText(start));
}

/**
 * Returns the project's `timeout`, if it has one.
 *
 * @param {string} start
 */
export function projectTimeout(start) {
  return /^\s*(?:deploy\.)?timeout\s*=\s*["']([^"']+)/m.exec(projectText(start))?.[1];
}
