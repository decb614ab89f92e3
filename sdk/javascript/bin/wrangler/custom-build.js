// Runs the command in the field `build`.

/// <reference types="node" />

import { spawnSync } from "node:child_process";
import { statSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";

/** @import { Table } from "./config-file.js" */

/** @param {Table} config */
export const buildCommandOf = (config) => config.table("build").only(["command", "cwd", "watch_dir"]).optionalString("command");

/**
 * Projects start Wrangler through npm, so their commands expect these directories on `PATH`.
 *
 * @type {(directory: string) => string[]}
 */
function packagePrograms(directory) {
  return [join(directory, "node_modules/.bin"), ...(dirname(directory) === directory ? [] : packagePrograms(dirname(directory)))];
}

/**
 * @param {Table} config
 * @param {string} root The directory of the Wrangler file.
 * @param {import("./dotenv.js").Variables} variables
 */
export function runCustomBuild(config, root, variables) {
  const command = buildCommandOf(config);
  if (!command) return;
  const build = config.table("build");
  const cwd = resolve(root, build.optionalString("cwd")?.replaceAll("\\", "/") ?? ".");
  if (!statSync(cwd, { throwIfNoEntry: false })?.isDirectory()) throw build.error("cwd", `is ${cwd}, which is not a directory`);
  const env = { ...variables, PATH: packagePrograms(root).concat(variables.PATH ?? []).join(delimiter), WRANGLER_COMMAND: "deploy" };
  console.error(`running \`${command}\``);
  // Standard output is reserved for the CLI's result.
  const { error, status, signal } = spawnSync(command, { shell: true, cwd, env, stdio: ["ignore", process.stderr, process.stderr] });
  if (status !== 0) throw build.error("command", `\`${command}\` failed with ${error?.message ?? signal ?? `exit code ${status}`}`);
}
