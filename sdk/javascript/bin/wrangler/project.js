// Generates the files of a gateway project, and of its objects, from a Wrangler project.

/// <reference types="node" />

import { existsSync, readFileSync, statSync } from "node:fs";
import { join, relative, resolve, sep } from "node:path";

import { stringify } from "smol-toml";

import { parseVariable } from "../../src/cloudflare/variable.js";
import { ASSETS_COPY, assetsOf } from "./assets.js";
import { MANIFEST_FILE, readManifest } from "./bundling.js";
import { classesOf } from "./classes.js";
import { compatibilityOf, enabledFlagsOf } from "./compatibility.js";
import { readConfigFile } from "./config-file.js";
import { deployOptionsOf, deployTableOf, environmentTablesOf } from "./deploy-options.js";
import { localSecretsOf } from "./dotenv.js";
import { effectiveConfig } from "./effective-config.js";
import { checkFields } from "./fields.js";
import { cronsOf } from "./triggers.js";

/** @import { Table } from "./config-file.js" */

const WARNING = "Generated from the Wrangler file. The next build overwrites any changes.";
/** The bundler needs no rule to follow an import of code, and it explains why it rejects WebAssembly. */
const CODE_RULES = ["ESModule", "CommonJS", "CompiledWasm"];
/** Holds the environment of the last translation. It is hidden, because it is not an input of the components. */
const ENVIRONMENT_FILE = ".environment";

/** @param {string} output */
function readLastEnvironment(output) {
  const path = join(output, ENVIRONMENT_FILE);
  return (existsSync(path) && readFileSync(path, "utf8")) || undefined;
}

/** @type {(from: string, to: string) => string} */
const relativePath = (from, to) => `./${relative(from, to).replaceAll(sep, "/")}`.replace(/^\.\/(?=\.\.)/, "");

/** @param {object} project */
const projectFile = (project) => `# ${WARNING}\n${stringify({ language: "javascript", ...project })}\n`;

/** @param {string[]} lines */
const handlerFile = (lines) => [`// ${WARNING}`, 'import "shardloom-cloudflare/globals.js";', ...lines, ""].join("\n");

/** @type {(config: Table, overrides: Table, environment: string | undefined) => string} */
function nameOf(config, overrides, environment) {
  const table = overrides.keys.includes("name") ? overrides : config;
  const written = table.string("name");
  // Wrangler appends the environment to a Worker's name. Here it is not part of the name that the code uses.
  const suffix = `-${environment}`;
  const name = environment && table === config && written.endsWith(suffix) ? written.slice(0, -suffix.length) : written;
  // A project's name has at most 64 characters, including the suffix `-objects`.
  if (/^[a-z][a-z0-9-]{0,55}$/.test(name)) return name;
  throw table.error("name", `must start with a letter, and have up to 56 lowercase letters, digits and hyphens, unlike ${name}: set another \`name\` in shardloom.toml`);
}

/** @type {(config: Table, base: string) => string} */
function mainOf(config, base) {
  if (!config.keys.includes("main")) throw config.error("main", "is missing: set it to the Worker's entry point, such as src/index.ts");
  const main = resolve(base, config.string("main").replaceAll("\\", "/"));
  if (!statSync(main, { throwIfNoEntry: false })?.isFile()) throw config.error("main", `is ${main}, which is not a file`);
  if (!/\.[cm]?[jt]sx?$/.test(main)) throw config.error("main", "is supported only as JavaScript or TypeScript");
  return main;
}

/** @param {Table} config */
function moduleTypesOf(config) {
  /** @type {Record<string, string>} */
  const types = { ".html": "Text", ".bin": "Data" };
  for (const rule of config.tables("rules").reverse()) {
    const type = rule.only(["type", "globs", "fallthrough"]).string("type");
    if (CODE_RULES.includes(type)) continue;
    if (type !== "Text" && type !== "Data") throw rule.error("type", `"${type}" is not supported`);
    for (const glob of rule.strings("globs")) {
      const extension = /^(?:\*\*\/)?\*(\.\w+)$/.exec(glob)?.[1];
      if (extension === undefined) throw rule.error("globs", `has "${glob}", but only the form "**/*.EXTENSION" is supported`);
      types[extension] = type;
    }
  }
  return types;
}

/**
 * @param {Table} config
 * @param {string[]} notes
 */
function bundlingOf(config, notes) {
  const isPrebuilt = config.values.no_bundle ?? false;
  if (typeof isPrebuilt !== "boolean") throw config.error("no_bundle", "must be true or false");
  const unused = isPrebuilt ? ["alias", "define"].filter((field) => config.table(field).keys.length > 0) : [];
  if (unused.length > 0) notes.push(`with no_bundle, these Wrangler fields have no effect: ${unused.join(", ")}`);
  const used = config.without(unused);
  return {
    isPrebuilt,
    alias: used.stringMap("alias"),
    define: used.stringMap("define"),
    jsxFactory: used.optionalString("jsx_factory"),
    jsxFragment: used.optionalString("jsx_fragment"),
    moduleTypes: moduleTypesOf(used),
  };
}

/**
 * Runs the project's custom build. Returns the input of `writeProject`, with paths relative to `output`,
 * and notes for the user.
 *
 * @param {string} root The directory of the Wrangler file.
 * @param {string} output
 * @param {object} [options]
 * @param {Record<string, string>} [options.flagConfig] The values of `--config`. They are only checked here; the CLI applies them.
 * @param {import("./dotenv.js").Variables} [options.variables] The environment variables.
 * @param {boolean} [options.skipsBuild]
 * @param {boolean} [options.isDev] Whether to return the local secrets.
 */
export function generateProject(root, output, { flagConfig = {}, variables = {}, skipsBuild = false, isDev = false } = {}) {
  const lastBuild = readManifest(output);
  if (root === output) throw new Error("the generated project would overwrite your files: run `shardloom build` instead");
  const overrides = readConfigFile(join(root, "shardloom.toml")).only(["name", "deploy", "gateway", "env"]);
  /** @type {string[]} */
  const notes = [];
  const hasOwnAssets = overrides.table("gateway").keys.includes("assets");
  const { config, directory: base, environment, hasCustomBuild } = effectiveConfig(root, { variables, skipsBuild, hasOwnAssets, notes });
  const name = nameOf(config, overrides, environment);
  const workload = `${name}-objects`;
  const lastEnvironment = readLastEnvironment(output);
  // The output of a custom build can depend on the environment. The CLI detects every other difference.
  if (skipsBuild && lastBuild && lastEnvironment !== environment && (hasCustomBuild || lastBuild.workload !== workload)) {
    const [built, selected] = [lastEnvironment, environment].map((name) => name ?? "the top-level environment");
    throw new Error(`the last build was for ${built}, but ${selected} is selected: pass the same --env, or omit --no-build`);
  }
  const previous = lastEnvironment === environment ? lastBuild : undefined;
  /** @param {string} workloadName */
  const fullName = (workloadName) => (environment ? `${workloadName}@${environment}` : workloadName);
  const secretFiles = [".dev.vars", ".env"].flatMap((file) => (environment ? [file, `${file}.${environment}`] : file)).filter((file) => !isDev && existsSync(join(root, file)));
  for (const file of secretFiles) notes.push(`secrets in ${file} are not deployed: set them on ${fullName(name)} with \`shardloom secrets\``);
  if (previous && previous.workload !== workload) notes.push(`the name has changed, so ${fullName(workload)} does not have the objects of ${fullName(previous.workload)}`);

  const deploy = deployTableOf(overrides, name, environment);
  const allowsMissing = deploy.values.allow_missing_imports === true;
  const missingBindings = checkFields(config, { allowsMissing, notes });
  const main = mainOf(config, base);
  const { classes, deleted, namespaces } = classesOf(config, { workload: fullName(workload), previousClasses: previous?.workload === workload ? previous.classes : [], notes });
  const assets = assetsOf(config, overrides.table("gateway"), { root, base });
  const crons = cronsOf(config);
  const options = deployOptionsOf(config, deploy, [...classes, ...deleted], crons);
  const settings = { ...options.gateway.config, ...flagConfig };
  for (const [key, type] of Object.entries(options.varTypes)) parseVariable(key, type, settings[key] ?? "");
  const names = [settings, namespaces, missingBindings].flatMap(Object.keys).concat(assets?.binding ?? []);
  const repeated = names.find((name, index) => names.indexOf(name) !== index);
  if (repeated !== undefined) throw new Error(`${repeated} is the name of several variables or bindings: check the Wrangler file, shardloom.toml and --config`);
  /** @type {Omit<import("./bundling.js").Manifest, "directory">} */
  const manifest = {
    workload,
    classes,
    namespaces,
    crons,
    varTypes: options.varTypes,
    assetsBinding: assets?.binding,
    allowsMissing,
    missingBindings,
    compatibility: compatibilityOf(config),
    flags: enabledFlagsOf(config),
    ...bundlingOf(config, notes),
  };
  /** @param {string} directory */
  const manifestFile = (directory) => `${JSON.stringify({ directory: relativePath(directory, root), ...manifest }, null, 2)}\n`;

  const objects = join(output, "objects");
  const assetsToCopy = assets?.hasIgnored ? assets : undefined;
  const served = assetsToCopy ? ASSETS_COPY : assets && relativePath(output, assets.directory);
  const gateway = { assets: served, fallback: assets?.fallback, routing: assets?.routing, workloads: classes.length > 0 || crons ? ["objects"] : [] };
  // Both workloads bundle `fetch` even if only one uses it, because a node rejects an HTTP grant without that import.
  const fetchLines = deploy.strings("grants").length > 0 ? ["globalThis.fetch ??= fetch;"] : [];
  const objectsHandler = `serveObjects({ ${classes.join(", ")} })`;
  const files = {
    [ENVIRONMENT_FILE]: environment ?? "",
    [MANIFEST_FILE]: manifestFile(output),
    "shardloom.toml": projectFile({ name, deploy: options.gateway, gateway, ...environmentTablesOf(overrides, deploy, environment) }),
    "handler.js": handlerFile([
      'import { serveWorker } from "shardloom-cloudflare/worker/index.js";',
      ...(assets?.binding === undefined ? [] : ['import "shardloom-cloudflare/worker/files.js";']),
      ...fetchLines,
      `import worker from ${JSON.stringify(relativePath(output, main))};`,
      "export const handler = serveWorker(worker);",
    ]),
    [`objects/${MANIFEST_FILE}`]: manifestFile(objects),
    "objects/shardloom.toml": projectFile({ name: workload, deploy: options.objects }),
    "objects/handler.js": handlerFile([
      'import { serveObjects } from "shardloom-cloudflare/object/index.js";',
      ...(crons ? ['import { withCrons } from "shardloom-cloudflare/cron/index.js";'] : []),
      ...fetchLines,
      `import ${crons ? "worker, " : ""}{ ${classes.join(", ")} } from ${JSON.stringify(relativePath(objects, main))};`,
      `export const handler = ${crons ? `withCrons(${objectsHandler}, worker)` : objectsHandler};`,
    ]),
  };
  const secrets = isDev ? localSecretsOf(root, environment) : {};
  return { files, components: [`${name}.wasm`, `objects/${workload}.wasm`], assetsToCopy, environment, secrets, hasCustomBuild, notes };
}
