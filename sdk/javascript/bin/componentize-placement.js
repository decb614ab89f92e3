// Builds a shard function, pool function or weigher: bundles its source, and embeds the bundle in QuickJS.
// The component has no imports, except `shard-pools` in a weigher that reads pools.
//
//     node componentize-placement.js SOURCE --world WORLD --wit DIR --out FILE

/// <reference types="node" />

import { realpath, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";

import { build, transform } from "esbuild";

import { SDK, refuseStrangers } from "./bundle.js";
import { componentize } from "./engine.js";
import { nativeEngine, withoutNativeEncodings } from "./polyfills.js";
import { textFiles } from "./text-files.js";

/** For each world: the function that the source exports, its adapter, and the export of the component. */
const WORLDS = new Map([
  ["shard-function", { source: "shardOf", adapter: "shard-function.js", exported: "shardOf" }],
  ["pool-function", { source: "poolOf", adapter: "pool-function.js", exported: "poolOf" }],
  ["shard-weigher-v2", { source: "weigh", adapter: "weigher.js", exported: "weighShards" }],
]);

const USAGE = `usage: componentize-placement.js SOURCE --world ${[...WORLDS.keys()].join("|")} --wit DIR --out FILE`;

const SHARD_POOLS = "shardloom:shard/shard-pools@0.1.0";
/** Matches code that may read a report's `pool`. Other weighers omit the import, which 0.2.0 lacks. */
const POOL_USE = /\bpool\b/;

/** Globals that QuickJS lacks and that need no imports. A bundle includes only those that it uses. */
const GLOBALS = ["placement/console.js", "web/clone.js", "web/text.js", "web/url.js"];

/**
 * Bundles an entry module with everything that it imports.
 *
 * @param {string} entry
 */
async function bundle(entry) {
  const project = await realpath(".");
  const { outputFiles, metafile } = await build({
    stdin: { contents: entry, resolveDir: project, sourcefile: "entry.js" },
    bundle: true,
    format: "esm",
    target: "es2022",
    write: false,
    metafile: true,
    external: [SHARD_POOLS],
    logLevel: "silent",
    inject: GLOBALS.map((path) => join(SDK, "src", path)),
    define: { "process.env.NODE_ENV": '"production"' },
    plugins: [nativeEngine, withoutNativeEncodings, textFiles],
  });
  refuseStrangers(project, Object.keys(metafile.inputs));
  return outputFiles.map((file) => file.text).join("");
}

/**
 * Returns a project's bundled code without comments, which include the paths of its files.
 *
 * @param {string} statement The statement that imports `implementation`.
 */
async function codeOf(statement) {
  const script = await bundle(`${statement} export { implementation };`);
  return (await transform(script, { minifyWhitespace: true, legalComments: "none" })).code;
}

async function main() {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { world: { type: "string" }, wit: { type: "string" }, out: { type: "string" } },
  });
  const { world = "", wit, out } = values;
  const [source, names] = [positionals[0], WORLDS.get(world)];
  if (!source || !names || !wit || !out) throw new Error(USAGE);
  const implementation = `import { ${names.source} as implementation } from ${JSON.stringify(resolve(source))};`;
  const readsPools = world === "shard-weigher-v2" && POOL_USE.test(await codeOf(implementation));
  const script = await bundle(`
    ${implementation}
    import { adapt } from ${JSON.stringify(join(SDK, "src/placement", names.adapter))};
    ${readsPools ? `import { poolOf } from "${SHARD_POOLS}";` : ""}
    export const ${names.exported} = adapt(implementation${readsPools ? ", poolOf" : ""});
  `);
  const imports = readsPools ? [SHARD_POOLS] : [];
  const { component } = componentize({ script, imports, world: `include shardloom:shard/${world}@0.1.0;` }, resolve(wit));
  await writeFile(out, component);
}

main().catch((error) => {
  console.error(`error: ${error.message}`);
  process.exitCode = 1;
});
