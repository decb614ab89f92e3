// Serves an example's page on a loopback port, as its `npm run page` does.

import { createRequire } from "node:module";
import { join, resolve } from "node:path";

const REPOSITORY = resolve(import.meta.dirname, "../..");

/** @param {string} example The name of a directory in `examples`. */
export async function servePage(example) {
  const esbuild = createRequire(join(REPOSITORY, "sdk/javascript/"))("esbuild");
  const directory = join(REPOSITORY, "examples", example, "page");
  const options = { entryPoints: [join(directory, "page.ts")], bundle: true, format: "esm", outdir: directory, write: false };
  const context = await esbuild.context(options);
  const { port } = await context.serve({ host: "127.0.0.1", port: 0, servedir: directory });
  return { origin: `http://127.0.0.1:${port}`, close: () => context.dispose() };
}
