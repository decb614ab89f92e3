// Translates the build output of a project with a `cloudflare.config.ts` to the fields of a Wrangler file.

/// <reference types="node" />

import { existsSync } from "node:fs";
import { join } from "node:path";

import { Table, hasWranglerFile, readConfigFile } from "./config-file.js";
import { BUILD_ADVICE } from "./redirect.js";

const SOURCE_FILE = "cloudflare.config.ts";
const OUTPUT = ".cloudflare/output/v1";
const WORKER = `${OUTPUT}/workers/default`;
const WORKER_FILE = `${WORKER}/worker.config.json`;
/** The fields that have another structure in a Wrangler file. */
const RESTRUCTURED = ["domains", "env", "manifest", "triggers"];

/**
 * Spells the keys as a Wrangler file does.
 *
 * @param {Table} table
 */
function snakeCased({ values }) {
  return Object.fromEntries(Object.entries(values).map(([key, value]) => [key.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`), value]));
}

/** @param {Table} env */
function bindingsOf(env) {
  /** @type {Record<string, unknown>} */
  const vars = {};
  const namespaces = [];
  const secrets = [];
  let assetsBinding;
  for (const name of env.keys) {
    const binding = env.table(name);
    const type = binding.string("type");
    if (type === "text" || type === "json") vars[name] = binding.values.value;
    else if (type === "durable-object") namespaces.push({ name, class_name: binding.string("exportName"), script_name: binding.string("worker") });
    else if (type === "secret") secrets.push(name);
    else if (type === "assets") assetsBinding = name;
    else throw binding.error("type", `"${type}" is not supported: remove the binding from ${SOURCE_FILE}`);
  }
  return { vars, namespaces, secrets, assetsBinding };
}

/** @param {Table} worker */
function triggersOf(worker) {
  const crons = [];
  const routes = [worker.values.domains ?? []].flat();
  for (const trigger of worker.tables("triggers")) {
    const type = trigger.string("type");
    if (type === "scheduled") crons.push(trigger.string("schedule"));
    else if (type === "fetch") routes.push(trigger.string("pattern"));
    else throw trigger.error("type", `"${type}" is not supported: remove the trigger from ${SOURCE_FILE}`);
  }
  return { crons, routes };
}

/** @type {(worker: Table, directory: string) => Table} */
function translate(worker, directory) {
  const { vars, namespaces, secrets, assetsBinding } = bindingsOf(worker.table("env"));
  const { crons, routes } = triggersOf(worker);
  const assets = { ...snakeCased(worker.table("assets")), directory: "assets", binding: assetsBinding };
  const fields = {
    ...snakeCased(worker.without(RESTRUCTURED)),
    main: `bundle/${worker.table("manifest").string("mainModule")}`,
    no_bundle: true,
    limits: snakeCased(worker.table("limits")),
    assets: existsSync(join(directory, assets.directory)) ? assets : {},
    durable_objects: { bindings: namespaces },
    triggers: { crons },
    routes,
    secrets,
    vars,
  };
  return new Table(fields, WORKER_FILE);
}

/**
 * Returns the fields, their base directory, and the mode that was built. Returns undefined if the Wrangler file applies.
 *
 * @param {string} root
 * @param {string | undefined} selected The environment that the user has asked for.
 * @param {string[]} notes
 */
export function readBuildOutput(root, selected, notes) {
  if (!existsSync(join(root, SOURCE_FILE))) return undefined;
  if (!existsSync(join(root, WORKER_FILE))) {
    if (hasWranglerFile(root)) return undefined;
    throw new Error(`the project has a ${SOURCE_FILE}, but ${WORKER_FILE} does not exist: ${BUILD_ADVICE}`);
  }
  const mode = readConfigFile(join(root, OUTPUT, "config.json")).table("buildContext").optionalString("mode") ?? "production";
  if (selected && selected !== mode) throw new Error(`${OUTPUT} was built for ${mode}, but ${selected} is selected: run \`npx vite build --mode ${selected}\``);
  notes.push(`using ${WORKER_FILE} from the project's last build`);
  const directory = join(root, WORKER);
  const config = translate(readConfigFile(join(root, WORKER_FILE), WORKER_FILE), directory);
  return { config, directory, environment: mode === "production" ? undefined : mode };
}
