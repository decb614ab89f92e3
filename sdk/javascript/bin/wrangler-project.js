#!/usr/bin/env node
// Translates a Wrangler project to a gateway project in the working directory. `shardloom build` runs this.
//
// CLOUDFLARE_ENV selects the environment. `--no-build` skips the command in the field `build`. `--dev` reads the
// local secrets. `--report FILE` receives them as JSON, with the environment and whether there is such a command.

/// <reference types="node" />

import { realpathSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";

import { writeProject } from "./wrangler/output.js";
import { generateProject } from "./wrangler/project.js";

try {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { "no-build": { type: "boolean" }, dev: { type: "boolean" }, report: { type: "string" } },
  });
  const [directory, flagConfig = "{}", ...extra] = positionals;
  if (directory === undefined || extra.length > 0) throw new Error("usage: wrangler-project.js DIRECTORY [CONFIG_JSON] [--no-build] [--dev] [--report FILE]");
  const options = { flagConfig: JSON.parse(flagConfig), variables: process.env, skipsBuild: values["no-build"] ?? false, isDev: values.dev ?? false };
  const project = generateProject(realpathSync(directory), process.cwd(), options);
  for (const note of project.notes) console.error(`note: ${note}`);
  writeProject(process.cwd(), project);
  const { environment, secrets, hasCustomBuild } = project;
  if (values.report) writeFileSync(values.report, JSON.stringify({ environment, secrets, hasCustomBuild }));
} catch (error) {
  console.error(/** @type {Error} */ (error).message);
  process.exitCode = 1;
}
