// Finds the Wrangler file that a build tool has generated, such as Cloudflare's Vite plugin.

/// <reference types="node" />

import { existsSync, statSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";

import { readTextFile } from "../text-files.js";
import { readConfigFile } from "./config-file.js";

const REDIRECT_FILE = ".wrangler/deploy/config.json";
const VITE_FILES = ["js", "mjs", "cjs", "ts", "mts", "cts"].map((extension) => `vite.config.${extension}`);
/** The plugin's name in a line that is not a comment. */
const VITE_PLUGIN = /^(?![ \t]*(\/\/|\/?\*)).*["']@cloudflare\/vite-plugin["']/m;
export const BUILD_ADVICE = "run the project's build, such as `npm run build` or `npx vite build`";
/** Wrangler's bookkeeping, and defaults that the Vite plugin writes for every project. */
const BOOKKEEPING = "configPath definedEnvironments dev legacy_env python_modules targetEnvironment topLevelName userConfigPath".split(" ");

/**
 * Fails if the project uses the Vite plugin. Its source lacks the pages, and may need Vite's transformations.
 *
 * @param {string} root
 */
export function expectNoVitePlugin(root) {
  const file = VITE_FILES.find((name) => existsSync(join(root, name)) && VITE_PLUGIN.test(readTextFile(join(root, name))));
  if (file !== undefined) throw new Error(`${file} uses Cloudflare's Vite plugin, but ${REDIRECT_FILE} does not exist: ${BUILD_ADVICE}`);
}

/**
 * Returns the generated fields, their base directory, and the environment that was built.
 *
 * @param {string} root
 * @param {string | undefined} selected The environment that the user has asked for.
 * @param {string[]} notes
 */
export function followRedirect(root, selected, notes) {
  const redirectPath = join(root, REDIRECT_FILE);
  if (!existsSync(redirectPath)) return undefined;
  const redirect = readConfigFile(redirectPath, REDIRECT_FILE);
  const path = resolve(dirname(redirectPath), redirect.string("configPath").replaceAll("\\", "/"));
  const label = relative(root, path);
  if (!statSync(path, { throwIfNoEntry: false })?.isFile()) throw redirect.error("configPath", `is ${label}, which does not exist: ${BUILD_ADVICE}`);

  const generated = readConfigFile(path, label);
  const environment = generated.optionalString("targetEnvironment") || undefined;
  if (selected && selected !== environment) {
    const built = environment ?? "the top-level environment";
    throw new Error(`${label} was built for ${built}, but ${selected} is selected: with CLOUDFLARE_ENV=${selected}, ${BUILD_ADVICE}`);
  }
  notes.push(`using ${label} from the project's last build`);
  const others = redirect.tables("auxiliaryWorkers").map((worker) => relative(root, resolve(dirname(redirectPath), worker.string("configPath"))));
  if (others.length > 0) notes.push(`auxiliary Workers are not deployed: ${others.join(", ")}`);
  return { config: generated.without(BOOKKEEPING), directory: dirname(path), environment };
}
