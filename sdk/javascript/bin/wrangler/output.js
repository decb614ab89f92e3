// Writes a generated project, and removes what an earlier one has left.

/// <reference types="node" />

import { cpSync, existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";

import { ASSETS_COPY } from "./assets.js";

/**
 * @param {string} output
 * @param {ReturnType<typeof import("./project.js").generateProject>} project
 */
export function writeProject(output, { files, components, assetsToCopy }) {
  for (const [name, text] of Object.entries(files)) {
    const path = join(output, name);
    // A newer file would cause a rebuild.
    if (existsSync(path) && readFileSync(path, "utf8") === text) continue;
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }

  // The CLI records only the last build in a directory. It would take the component of another name
  // for one that the user has supplied, and deploy it without rebuilding it.
  for (const component of components.map((name) => join(output, name))) {
    const paths = readdirSync(dirname(component)).map((name) => join(dirname(component), name));
    for (const path of paths.filter((path) => path.endsWith(".wasm") && path !== component)) rmSync(path);
  }

  rmSync(join(output, ASSETS_COPY), { recursive: true, force: true });
  if (assetsToCopy === undefined) return;
  mkdirSync(join(output, ASSETS_COPY));
  for (const path of assetsToCopy.paths) cpSync(join(assetsToCopy.directory, path), join(output, ASSETS_COPY, path));
}
