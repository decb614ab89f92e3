// Runs each package in `cases` as a workload of its own on a node, and prints a Markdown table of the results.
//
//     node survey/main.js [PACKAGE...]
//
// A case is named after its package, with `+` for `/`. It exports a description (`work`), `run(mock)` and the `expected`
// result. It can also export the deploy `flags` or the `workaround` that it needs, or the error with which it `fails`.
// The exit status is 1 if a case has any other outcome.

import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { TestNode } from "../node.js";
import { startServices } from "./services.js";

const CASES = join(import.meta.dirname, "cases");
const GENERATED = join(import.meta.dirname, "../generated");
const { dependencies } = JSON.parse(readFileSync(join(import.meta.dirname, "../package.json"), "utf8"));

async function survey(node, services, name) {
  const file = join(CASES, `${name.replace("/", "+")}.js`);
  const workload = name.replace("@", "").replace("/", "-");
  const entry = join(GENERATED, `${workload}.js`);
  writeFileSync(
    entry,
    `import { json, serve } from "@shardloom/guest";
    import { expected, run } from ${JSON.stringify(file)};
    export const handler = serve(async (request) => json({ actual: await run(request.json()), expected }));`,
  );
  // The case is not imported here, because its package may need a newer Node.js.
  const source = readFileSync(file, "utf8");
  const exported = (constant) => new RegExp(`^export const ${constant} = "(.*)";$`, "m").exec(source)?.[1];
  const [flags, workaround, fails] = ["flags", "workaround", "fails"].map(exported);
  // A node rejects a grant that the component cannot use.
  const grant = source.includes("(mock)") && !fails ? services.grant : [];
  let [size, result] = ["", (flags ?? workaround) ? `Works with \`${flags ?? workaround}\`` : "Works"];
  try {
    const { bytes, notes } = await node.deploy(workload, entry, ...grant, ...(flags?.split(" ") ?? []));
    size = `${(bytes / 1e6).toFixed(1)} MB`;
    if (notes) console.error(`${name}: ${notes.trim()}`);
    const { actual, expected } = await node.call(workload, "key", "run", services.url);
    assert.deepEqual(actual, expected);
    if (fails) process.exitCode = 1;
  } catch (error) {
    const isKnown = fails !== undefined && error.message.includes(fails);
    result = isKnown ? `Fails: ${fails}` : "Fails unexpectedly";
    if (!isKnown) {
      console.error(`${name}: ${error.message}`);
      process.exitCode = 1;
    }
  }
  console.log(`| \`${name}\` | ${dependencies[name]} | ${exported("work")} | ${size} | ${result} |`);
}

const all = readdirSync(CASES).map((file) => file.replace(/\.js$/, "").replace("+", "/"));
const [node, services] = [await TestNode.start(), await startServices()];
try {
  mkdirSync(GENERATED, { recursive: true });
  console.log("| Package | Version | Exercised | Size | Result |\n|---|---|---|---|---|");
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : all) await survey(node, services, name);
} finally {
  services.stop();
  await node.stop();
}
