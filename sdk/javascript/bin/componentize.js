#!/usr/bin/env node
// Makes a component of a handler in JavaScript or TypeScript: bundles it, and puts it into QuickJS. What the handler imports
// says which world it is of: `@shardloom/guest` makes a shard handler, `@shardloom/guest/http` a component of wasi:http.
//
//     shardloom-componentize handler.ts --out handler.wasm [--wit DIR] [--minify]
//
// SHARDLOOM_PROJECT names the directory of a project, which `shardloom build` does: packages from outside of it are refused then.
// SHARDLOOM_INPUTS_FILE names a file that receives the paths of the bundled sources outside node_modules, as a JSON array.

import { readFileSync } from "node:fs";
import { cp, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

import { componentize } from "componentize-qjs";

import { WRONG_ENTRY } from "../src/entry/exported.js";
import { WIDTH } from "../src/stack.js";
import { FOUND } from "../src/starting.js";
import { SDK, survey } from "./bundle.js";
import { customSection, descriptionIn, unusedMethods, withDeclarations } from "./class-settings.js";

const USAGE = "usage: shardloom-componentize HANDLER --out FILE [--wit DIR] [--minify]";
const DEFERRED = "in top-level code, so all top-level code will run each time an instance starts instead of once at build time";

/** Writes the world of a component that has these imports into a directory, with the interfaces that it is made of; returns the directory. */
async function world({ imports, exported }, wit, directory) {
  const deps = join(directory, "deps");
  await mkdir(directory);
  await cp(join(wit, "deps"), deps, { recursive: true });
  await cp(wit, join(deps, "shardloom"), { recursive: true, filter: (path) => path !== join(wit, "deps") });
  for (const name of ["exit.wit", "stderr.wit"]) await cp(join(SDK, "wit", name), join(deps, "wasi-cli", name));
  await cp(join(SDK, "wit/client.wit"), join(deps, "wasi-http-0.3/client.wit"));
  await cp(join(SDK, "wit/monotonic-clock.wit"), join(deps, "wasi-clocks-0.3/monotonic-clock.wit"));
  const lines = [...imports.map((one) => `import ${one};`), `export ${exported};`];
  await writeFile(join(directory, "component.wit"), `package shardloom:component;\nworld component { ${lines.join(" ")} }\n`);
  return directory;
}

/** Puts a bundle into QuickJS, which runs what it has outside of functions. */
async function componentOf(bundled, wit) {
  const work = await mkdtemp(join(tmpdir(), "shardloom-"));
  try {
    const { files, ranges } = bundled.places;
    // As an array literal, the table would be a fifth of a large component.
    const differences = ranges.map((number, at) => `${number - (ranges[at - WIDTH] ?? 0)},`).join("");
    const sources = {
      "stack.js": readFileSync(join(SDK, "src/stack.js"), "utf8"),
      "places.js": `import { tellPlaces } from "./stack.js";\ntellPlaces(${JSON.stringify(files)}, "${differences}");\n`,
      "bundle.js": bundled.script,
      // In this order, so that the handler's places are known when it begins.
      "component.js": 'import "./places.js";\nexport * from "./bundle.js";\n',
    };
    for (const [name, source] of Object.entries(sources)) await writeFile(join(work, name), source);
    const made = await componentize({
      witPath: await world(bundled, wit, join(work, "wit")),
      jsSource: sources["component.js"],
      jsPath: join(work, "component.js"),
      moduleRoot: work,
      sync: !bundled.isAsync,
    });
    return made.component;
  } finally {
    await rm(work, { recursive: true, force: true });
  }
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
  const { component: snapshot, isDeferred } = await evaluated(bundle, wit);
  const component = migrations === undefined ? snapshot : Buffer.concat([snapshot, customSection("shardloom-migrations", migrations)]);
  if (!hasClass) return component;
  const description = descriptionIn(isDeferred ? await componentOf(await bundle("described"), resolve(wit)) : component);
  // A module can import a class and still export another handler.
  if (description === undefined) return component;
  unusedMethods(description, code).forEach(note);
  return withDeclarations(component, description);
}

/** Builds a handler; a second time where the first build has found something outside of its functions. */
async function evaluated(bundle, wit) {
  try {
    return { component: await componentOf(await bundle("watched"), resolve(wit)) };
  } catch (error) {
    const [, told] = new RegExp(`${FOUND}(.*})`).exec(error.message) ?? [];
    if (told === undefined) throw error;
    const found = JSON.parse(told);
    (found.deferral ? [`${found.deferral} ${DEFERRED}`] : found.notes).forEach(note);
    return { component: await componentOf(await bundle(found.deferral ? "deferred" : "built"), resolve(wit)), isDeferred: Boolean(found.deferral) };
  }
}

/** Versions of the compiler differ in how they pass numbers: with another one, calls would trap. */
function expectOwnCompiler() {
  const read = (url) => JSON.parse(readFileSync(url, "utf8"));
  const wanted = read(join(SDK, "package.json")).dependencies["componentize-qjs"];
  const { version } = read(new URL("package.json", import.meta.resolve("componentize-qjs")));
  if (version !== wanted) throw new Error(`componentize-qjs ${version} is installed, but this SDK requires ${wanted}: run \`npm install -D -E componentize-qjs@${wanted}\``);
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
  expectOwnCompiler();
  const component = await built(resolve(source), values);
  await writeFile(values.out, component);
  console.log(`${values.out}: ${component.length} bytes`);
}

main().catch((error) => {
  // What QuickJS says before the error's own words tells nothing.
  const words = error.message.replace(/^.*Failed to finish JavaScript module evaluation: /, "");
  console.error(`shardloom-componentize: ${words}`);
  process.exitCode = 1;
});
