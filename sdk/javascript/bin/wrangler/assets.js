// Translates `assets` to a gateway's files.

/// <reference types="node" />

import { readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";

import { compatibilityOf } from "./compatibility.js";
import { readIgnoreFile } from "./ignore-file.js";

/** @import { Table } from "./config-file.js" */

/** The CLI reads rules from these files, even if they are ignored. */
const RULE_FILES = ["_headers", "_redirects"];
/** A gateway serves a whole directory, so it gets a copy with this name if `.assetsignore` excludes files. */
export const ASSETS_COPY = "assets";
/** The first value of each is its default. */
const HTML_HANDLINGS = ["auto-trailing-slash", "force-trailing-slash", "drop-trailing-slash", "none"];
const NOT_FOUND_HANDLINGS = ["none", "single-page-application", "404-page"];

/**
 * Returns the URL paths of the files, except for ignored ones and the hidden ones that a gateway skips.
 *
 * @param {string} directory
 */
function listFiles(directory) {
  const isIgnored = readIgnoreFile(join(directory, ".assetsignore"));
  let hasIgnored = false;
  /** @type {(prefix: string) => string[]} */
  function list(prefix) {
    const entries = readdirSync(join(directory, prefix), { withFileTypes: true }).filter(({ name }) => !name.startsWith(".") || name === ".well-known");
    return entries.flatMap((entry) => {
      const path = prefix + entry.name;
      if (RULE_FILES.includes(path) || !isIgnored(path, entry.isDirectory())) return entry.isDirectory() ? list(`${path}/`) : [`/${path}`];
      hasIgnored = true;
      return [];
    });
  }
  const paths = list("");
  return { paths, hasIgnored };
}

/** @type {(assets: Table, key: string, values: string[]) => string | undefined} */
function choiceOf(assets, key, values) {
  const value = assets.optionalString(key) ?? values[0];
  if (values.some((known) => known === value)) return value;
  throw assets.error(key, `must be one of ${values.join(", ")}`);
}

/** @param {Table} assets */
function workerPatternsOf(assets) {
  const value = assets.values.run_worker_first ?? false;
  if (typeof value === "boolean") return value ? ["/*"] : [];
  const patterns = assets.strings("run_worker_first");
  const invalid = patterns.find((pattern) => !/^!?\//.test(pattern));
  if (invalid !== undefined) throw assets.error("run_worker_first", `has ${invalid}, but a pattern must start with / or !/`);
  if (patterns.every((pattern) => pattern.startsWith("!"))) throw assets.error("run_worker_first", "needs a pattern without !");
  return patterns;
}

/**
 * @param {Table} config
 * @param {Table} overrides The table `[gateway]` of `shardloom.toml`.
 * @param {{ root: string, base: string }} context `base` is the directory of `config`.
 */
export function assetsOf(config, overrides, { root, base }) {
  const assets = config.table("assets").only(["directory", "binding", "html_handling", "not_found_handling", "run_worker_first"]);
  const given = overrides.only(["assets", "fallback"]).optionalString("assets") ?? assets.optionalString("directory");
  if (given === undefined) {
    if (assets.keys.length + overrides.keys.length === 0) return undefined;
    throw assets.error("directory", "is missing: set it to the built files, or set `assets` under [gateway] in shardloom.toml");
  }
  const directory = resolve(overrides.keys.includes("assets") ? root : base, given.replaceAll("\\", "/"));
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) throw new Error(`the assets directory ${directory} does not exist: build the files first`);
  const routing = {
    html_handling: choiceOf(assets, "html_handling", HTML_HANDLINGS),
    not_found_handling: choiceOf(assets, "not_found_handling", NOT_FOUND_HANDLINGS),
    run_worker_first: workerPatternsOf(assets),
    navigation_prefers_assets: compatibilityOf(config).navigationPrefersAssets,
  };
  return { directory, ...listFiles(directory), routing, fallback: overrides.optionalString("fallback"), binding: assets.optionalString("binding") };
}
