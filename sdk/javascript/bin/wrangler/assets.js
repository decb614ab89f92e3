// Translates `assets` to a gateway's files.

/// <reference types="node" />

import { existsSync, readdirSync, statSync } from "node:fs";
import { join, resolve } from "node:path";

import { readIgnoreFile } from "./ignore-file.js";

/** @import { Table } from "./config-file.js" */

/** Cloudflare reads rules from these files. Ignoring them could drop security headers. */
const RULE_FILES = ["_headers", "_redirects"];
/** A gateway serves a whole directory, so it gets a copy with this name if `.assetsignore` excludes files. */
export const ASSETS_COPY = "assets";

/** @type {(pattern: string, path: string) => boolean} */
const matches = (pattern, path) => new RegExp(`^${pattern.replace(/[.+?^${}()|[\]\\]/g, "\\$&").replaceAll("*", ".*")}$`).test(path);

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

/**
 * A gateway serves files first, so a Worker cannot guard or rewrite one.
 *
 * @param {Table} assets
 * @param {string[]} paths
 */
function expectNoGuardedFile(assets, paths) {
  if (!assets.values.run_worker_first) return;
  const patterns = assets.values.run_worker_first === true ? ["/*"] : assets.strings("run_worker_first");
  const exceptions = patterns.filter((pattern) => pattern.startsWith("!")).map((pattern) => pattern.slice(1));
  for (const path of paths) {
    const urls = [path, path.replace(/(index)?\.html$/, ""), path.replace(/\/index\.html$/, "")];
    const isGuarded = urls.some((url) => patterns.some((pattern) => matches(pattern, url)) && !exceptions.some((pattern) => matches(pattern, url)));
    if (isGuarded) throw assets.error("run_worker_first", `is not supported for files, and ${path} would be served without the Worker`);
  }
}

/**
 * @param {Table} config
 * @param {Table} overrides The table `[gateway]` of `shardloom.toml`.
 * @param {{ root: string, base: string, notes: string[] }} context `base` is the directory of `config`.
 */
export function assetsOf(config, overrides, { root, base, notes }) {
  const assets = config.table("assets").only(["directory", "binding", "not_found_handling", "run_worker_first"]);
  const given = overrides.only(["assets", "fallback"]).optionalString("assets") ?? assets.optionalString("directory");
  if (given === undefined) {
    if (assets.keys.length + overrides.keys.length === 0) return undefined;
    throw assets.error("directory", "is missing: set it to the built files, or set `assets` under [gateway] in shardloom.toml");
  }
  const directory = resolve(overrides.keys.includes("assets") ? root : base, given.replaceAll("\\", "/"));
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) throw new Error(`the assets directory ${directory} does not exist: build the files first`);
  const rules = RULE_FILES.find((name) => existsSync(join(directory, name)));
  if (rules !== undefined) throw new Error(`${join(directory, rules)} is not supported: a gateway serves all files of the directory as they are`);
  const { paths, hasIgnored } = listFiles(directory);
  expectNoGuardedFile(assets, paths);
  const page = paths.find((path) => path.endsWith(".html") && !path.endsWith("/index.html"));
  if (page !== undefined) notes.push(`pages such as ${page} are served only with their extension: link to that path, or use ${page.replace(/\.html$/, "/index.html")}`);

  const handling = assets.optionalString("not_found_handling") ?? "none";
  if (handling !== "none" && handling !== "single-page-application") throw assets.error("not_found_handling", `"${handling}" is not supported`);
  const fallback = overrides.optionalString("fallback") ?? (handling === "none" ? undefined : "index.html");
  return { directory, paths, hasIgnored, fallback, binding: assets.optionalString("binding") };
}
