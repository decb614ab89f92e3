// Rejects the selection of a Wrangler environment. Ignoring it would deploy to the top-level one, usually production.

/// <reference types="node" />

import { statSync } from "node:fs";
import { join } from "node:path";
import { parseEnv } from "node:util";

import { readTextFile } from "../text-files.js";

const VARIABLE = "CLOUDFLARE_ENV";
/** The files from which Wrangler reads its own variables, in order of precedence. */
const FILES = [".env.local", ".env"];

/** @type {(path: string) => string} */
function readEnvFile(path) {
  // A Python environment is often a directory with this name.
  return statSync(path, { throwIfNoEntry: false })?.isFile() ? readTextFile(path) : "";
}

/** @param {string} root */
export function checkEnvironment(root) {
  let environment = process.env[VARIABLE];
  let source = VARIABLE;
  for (const file of FILES) {
    if (environment !== undefined) break;
    // Node.js 20 misreads a variable that follows a line of spaces, so each line is parsed alone.
    const lines = readEnvFile(join(root, file)).split(/[\r\n]/);
    environment = Object.assign({}, ...lines.map((line) => parseEnv(line.trim())))[VARIABLE];
    source = `${VARIABLE} in ${file}`;
  }
  if (!environment) return;
  throw new Error(
    `${source} selects ${environment}, but only the top-level environment is supported. ` +
      "For a separate copy, first set another `name` in shardloom.toml, and then unset the variable",
  );
}
