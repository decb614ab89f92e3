// Reads the `.env` files that Wrangler adds to its own environment variables, and the secrets for development.

/// <reference types="node" />

import { existsSync, statSync } from "node:fs";
import { join } from "node:path";

import { readTextFile } from "../text-files.js";

/** @typedef {Record<string, string | undefined>} Variables */

const ASSIGNMENT = /^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*=[ \t]*(?:(["'`])((?:\\\2|(?!\2)[^])*)\2|([^#\n]*))/gm;
/** `\$`, `$NAME`, `${NAME}` or `${NAME:-DEFAULT}`. */
const REFERENCE = /\\\$|\$([a-z_]\w*)|\$\{(\w+)(?::?-([^}]*))?\}/gi;

/** @type {(path: string) => [string, string][]} */
function readAssignments(path) {
  // A Python environment is often a directory with the name `.env`.
  if (!statSync(path, { throwIfNoEntry: false })?.isFile()) return [];
  const text = readTextFile(path).replace(/\r\n?/g, "\n");
  return Array.from(text.matchAll(ASSIGNMENT), ([, name = "", quote, quoted = "", bare]) => {
    return [name, bare?.trim() ?? (quote === '"' ? quoted.replaceAll("\\n", "\n") : quoted)];
  });
}

/**
 * Returns the process's variables, and those of the files that it does not override.
 *
 * @param {string} root
 * @param {Variables} processVariables
 * @param {string} [environment] Adds the files of this Wrangler environment.
 */
export function variablesOf(root, processVariables, environment) {
  const files = [".env", ...(environment ? [`.env.${environment}`] : [])].flatMap((file) => [file, `${file}.local`]);
  const assigned = Object.fromEntries(files.flatMap((file) => readAssignments(join(root, file))));
  /** @type {Variables} */
  const variables = { ...assigned, ...processVariables };
  for (const [name, text] of Object.entries(assigned)) {
    if (processVariables[name] !== undefined) continue;
    variables[name] = text.replace(REFERENCE, (match, bare, braced, fallback = "") => (match === "\\$" ? "$" : variables[bare ?? braced] || fallback));
  }
  return variables;
}

/**
 * Returns the secrets that `wrangler dev` reads: those of one `.dev.vars` file, or else of the `.env` files.
 *
 * @param {string} root
 * @param {string | undefined} environment
 */
export function localSecretsOf(root, environment) {
  const files = [...(environment ? [`.dev.vars.${environment}`] : []), ".dev.vars"];
  const path = files.map((file) => join(root, file)).find((candidate) => existsSync(candidate));
  return path === undefined ? variablesOf(root, {}, environment) : Object.fromEntries(readAssignments(path));
}
