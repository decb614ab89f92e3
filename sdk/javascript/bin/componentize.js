#!/usr/bin/env node
// Makes a component of a handler in JavaScript or TypeScript: bundles it, and puts it into QuickJS. What the handler imports
// says which world it is of: `@shardloom/guest` makes a shard handler, `@shardloom/guest/http` a component of wasi:http.
//
//     shardloom-componentize handler.ts --out handler.wasm [--wit DIR] [--minify]
//
// SHARDLOOM_PROJECT names the directory of a project, which `shardloom build` does: packages from outside of it are refused then.
// SHARDLOOM_INPUTS_FILE names a file that receives the paths of the bundled sources outside node_modules, as a JSON array.

import { writeFile } from "node:fs/promises";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

import { WRONG_ENTRY } from "../src/entry/exported.js";
import { FOUND } from "../src/starting.js";
import { survey } from "./bundle.js";
import { customSection, unusedMethods, withDeclarations } from "./class-settings.js";
import { componentize } from "./engine.js";

const USAGE = "usage: shardloom-componentize HANDLER --out FILE [--wit DIR] [--minify]";
const DEFERRED = "in top-level code, so all top-level code will run each time an instance starts instead of once at build time";

const CLOCKS = "import wasi:clocks/wall-clock@0.2.0; import wasi:clocks/monotonic-clock@0.2.0;";

/** Puts a bundle into QuickJS, which runs what it has outside of functions. A class leaves its description as the `output`. */
function componentOf({ script, places, imports, exported }, wit) {
  const world = [CLOCKS, ...exported.map((name) => `export ${name};`)].join("\n");
  return componentize({ script, world, imports, input: places }, resolve(wit));
}

const note = (words) => console.error(`note: ${words}`);

/** Builds a handler. Only its evaluation proves whether it exports `{ fetch }`, so a wrong inference takes a second build. */
async function built(source, { wit, minify }) {
  const surveyed = await survey(source, minify);
  surveyed.notes.forEach(note);
  if (process.env.SHARDLOOM_INPUTS_FILE) await writeFile(process.env.SHARDLOOM_INPUTS_FILE, JSON.stringify(surveyed.sources));
  try {
    return await assembled(surveyed, wit);
  } catch (error) {
    if (!error.message.includes(WRONG_ENTRY)) throw error;
    return assembled(await survey(source, minify, !surveyed.isFetch), wit);
  }
}

/** Builds a surveyed handler, and adds its SQL migrations. If it is a class, also adds the settings that it declares. */
async function assembled({ bundle, code, hasClass, migrations }, wit) {
  const { component: snapshot, output, isDeferred } = await evaluated(bundle, wit);
  const component = migrations === undefined ? snapshot : Buffer.concat([snapshot, customSection("shardloom-migrations", migrations)]);
  if (!hasClass) return component;
  const described = isDeferred ? componentOf(await bundle("described"), wit).output : output;
  // A module can import a class and still export another handler.
  if (described === "") return component;
  const description = JSON.parse(described);
  unusedMethods(description, code).forEach(note);
  return withDeclarations(component, description);
}

/** Builds a handler; a second time where the first build has found something outside of its functions. */
async function evaluated(bundle, wit) {
  try {
    return componentOf(await bundle("watched"), wit);
  } catch (error) {
    const [, told] = new RegExp(`${FOUND}(.*})`).exec(error.message) ?? [];
    if (told === undefined) throw error;
    const found = JSON.parse(told);
    (found.deferral ? [`${found.deferral} ${DEFERRED}`] : found.notes).forEach(note);
    return { ...componentOf(await bundle(found.deferral ? "deferred" : "built"), wit), isDeferred: Boolean(found.deferral) };
  }
}

async function main() {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      out: { type: "string", short: "o" },
      wit: { type: "string", default: fileURLToPath(new URL("../../../wit", import.meta.url)) },
      minify: { type: "boolean", default: false },
    },
  });
  const [source] = positionals;
  if (positionals.length !== 1 || !values.out) throw new Error(USAGE);
  const component = await built(resolve(source), values);
  await writeFile(values.out, component);
}

main().catch((error) => {
  console.error(`shardloom-componentize: ${error.message}`);
  process.exitCode = 1;
});
