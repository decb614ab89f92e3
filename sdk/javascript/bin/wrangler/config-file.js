// Reads TOML and JSON configuration files, with errors that name the file and the field.

/// <reference types="node" />

import { existsSync } from "node:fs";
import { basename, join } from "node:path";

import { parse as parseJson, printParseErrorCode } from "jsonc-parser";
import { parse as parseToml } from "smol-toml";

import { readTextFile } from "../text-files.js";

const WRANGLER_FILES = ["wrangler.toml", "wrangler.json", "wrangler.jsonc"];

/** A table of a configuration file. A table or array that is absent reads as empty. */
export class Table {
  #prefix;

  /**
   * @param {unknown} values
   * @param {string} file
   * @param {string} [path] The table's position in the file, such as `migrations[0]`.
   */
  constructor(values, file, path) {
    if (typeof values !== "object" || values === null || Array.isArray(values)) throw new Error(`${file}: ${path ?? "the content"} must be a table of fields`);
    this.values = /** @type {Record<string, unknown>} */ (values);
    this.file = file;
    this.#prefix = path ? `${path}.` : "";
  }

  get keys() {
    return Object.keys(this.values);
  }

  /** @type {(key: string, problem: string) => Error} */
  error(key, problem) {
    return new Error(`${this.file}: ${this.#prefix}${key} ${problem}`);
  }

  /** @param {string[]} supported */
  only(supported) {
    const other = this.keys.find((key) => !supported.includes(key));
    if (other !== undefined) throw this.error(other, `is not supported; the supported fields are ${supported.join(", ")}`);
    return this;
  }

  /** @param {string[]} keys */
  without(keys) {
    const entries = Object.entries(this.values).filter(([key]) => !keys.includes(key));
    return new Table(Object.fromEntries(entries), this.file, this.#prefix.slice(0, -1));
  }

  /** @param {string} key */
  optionalString(key) {
    const value = this.values[key];
    if (value === undefined || typeof value === "string") return value;
    throw this.error(key, "must be a quoted string");
  }

  /** @param {string} key */
  string(key) {
    const value = this.optionalString(key);
    if (value === undefined) throw this.error(key, "is missing");
    return value;
  }

  /** @type {(key: string) => string[]} */
  strings(key) {
    const values = this.values[key] ?? [];
    if (Array.isArray(values) && values.every((value) => typeof value === "string")) return values;
    throw this.error(key, "must be an array of strings");
  }

  /** @param {string} key */
  stringMap(key) {
    const table = this.table(key);
    return Object.fromEntries(table.keys.map((name) => [name, table.string(name)]));
  }

  /** @param {string} key */
  table(key) {
    return new Table(this.values[key] ?? {}, this.file, this.#prefix + key);
  }

  /** @param {string} key */
  tables(key) {
    const values = this.values[key] ?? [];
    if (!Array.isArray(values)) throw this.error(key, `must be an array, which TOML writes as [[${this.#prefix}${key}]]`);
    return values.map((value, index) => new Table(value, this.file, `${this.#prefix}${key}[${index}]`));
  }
}

/** @param {string} text */
function parseJsonWithComments(text) {
  /** @type {import("jsonc-parser").ParseError[]} */
  const errors = [];
  const value = parseJson(text, errors, { allowTrailingComma: true });
  if (errors[0]) throw new Error(`${printParseErrorCode(errors[0].error)} in line ${text.slice(0, errors[0].offset).split("\n").length}`);
  return value;
}

/**
 * @param {string} path
 * @param {string} label The file's name in errors.
 */
export function readConfigFile(path, label = basename(path)) {
  if (!existsSync(path)) return new Table({}, label);
  // A multi-line string must have the same value in a checkout on Windows.
  const text = readTextFile(path).replaceAll("\r\n", "\n");
  let values;
  try {
    values = path.endsWith(".toml") ? parseToml(text) : parseJsonWithComments(text);
  } catch (cause) {
    throw new Error(`${label}: ${/** @type {Error} */ (cause).message}`, { cause });
  }
  return new Table(values, label);
}

/** @param {string} directory */
export const hasWranglerFile = (directory) => WRANGLER_FILES.some((name) => existsSync(join(directory, name)));

/** @param {string} directory */
export function readWranglerFile(directory) {
  const [file, other] = WRANGLER_FILES.filter((name) => existsSync(join(directory, name)));
  if (file === undefined) throw new Error(`${directory} has none of ${WRANGLER_FILES.join(", ")}`);
  if (other !== undefined) throw new Error(`${directory} has both ${file} and ${other}: remove the outdated one`);
  return readConfigFile(join(directory, file));
}
