// Determines the fields to deploy: selects the environment, runs the custom build, and follows its redirect.

import { readBuildOutput } from "./build-output.js";
import { readWranglerFile } from "./config-file.js";
import { buildCommandOf, runCustomBuild } from "./custom-build.js";
import { variablesOf } from "./dotenv.js";
import { checkUnselected, environmentOf } from "./environment.js";
import { expectNoVitePlugin, followRedirect } from "./redirect.js";

/**
 * Returns the fields, the directory that their paths start from, the name of their environment, and whether they have a build command.
 *
 * @param {string} root The directory of the Wrangler file.
 * @param {object} context
 * @param {import("./dotenv.js").Variables} context.variables Those of the process.
 * @param {boolean} context.skipsBuild
 * @param {boolean} context.hasOwnAssets Whether `shardloom.toml` names the built files.
 * @param {string[]} context.notes
 */
export function effectiveConfig(root, { variables, skipsBuild, hasOwnAssets, notes }) {
  // As in Wrangler, an empty value selects the top-level environment explicitly.
  const selected = variablesOf(root, variables).CLOUDFLARE_ENV;
  const output = readBuildOutput(root, selected, notes);
  if (output) return { ...output, hasCustomBuild: false };

  const file = readWranglerFile(root);
  /** @param {import("./config-file.js").Table} config */
  function build(config) {
    if (!skipsBuild) runCustomBuild(config, root, variablesOf(root, variables, selected));
  }

  const written = environmentOf(file, selected, notes);
  // Wrangler looks for the redirect first, and so misses one that this command writes.
  build(written);
  const generated = followRedirect(root, selected, notes);
  if (generated && buildCommandOf(generated.config) !== buildCommandOf(written)) build(generated.config);
  // Some projects use the plugin only for development, and build their files in another way.
  if (!generated && !buildCommandOf(written) && !hasOwnAssets) expectNoVitePlugin(root);

  const effective = generated ?? { config: written, directory: root, environment: selected || undefined };
  if (selected === undefined && effective.environment === undefined) checkUnselected(file, effective.config, notes);
  return { ...effective, hasCustomBuild: Boolean(buildCommandOf(written) || buildCommandOf(effective.config)) };
}
