#!/usr/bin/env node
// Translates a Wrangler project to a gateway project in the working directory. `shardloom build` runs this.

/// <reference types="node" />

import { existsSync, mkdirSync, readFileSync, realpathSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";

import { checkEnvironment } from "./wrangler/environment.js";
import { generateProject } from "./wrangler/project.js";

try {
  const [directory, flagConfig = "{}", ...extra] = process.argv.slice(2);
  if (directory === undefined || extra.length > 0) throw new Error("usage: wrangler-project.js DIRECTORY [CONFIG_JSON]");
  checkEnvironment(directory);
  const { files, notes } = generateProject(realpathSync(directory), process.cwd(), JSON.parse(flagConfig));
  for (const note of notes) console.error(`note: ${note}`);
  for (const [path, text] of Object.entries(files)) {
    // A newer file would cause a rebuild.
    if (existsSync(path) && readFileSync(path, "utf8") === text) continue;
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  }
} catch (error) {
  console.error(/** @type {Error} */ (error).message);
  process.exitCode = 1;
}
