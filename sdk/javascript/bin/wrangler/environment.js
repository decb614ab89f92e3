// Applies one of the environments under `env`, with Wrangler's rules of inheritance.

import { Table } from "./config-file.js";
import { BINDINGS, isEmpty } from "./fields.js";

/** An environment inherits every other field that it does not set. Tables are never merged. */
const NOT_INHERITED = [...BINDINGS, ..."cloudchamber connect containers define durable_objects secrets streaming_tail_consumers tail_consumers unsafe vars".split(" ")];
/** Wrangler ignores these in an environment. */
const TOP_LEVEL_ONLY = ["alias", "env"];

/** @param {Table} config */
const hasNamespaces = (config) => !isEmpty(config.table("durable_objects").values);

/**
 * Returns the fields of an environment, or the top-level ones if `name` is empty.
 *
 * @param {Table} file
 * @param {string | undefined} name
 * @param {string[]} notes
 */
export function environmentOf(file, name, notes) {
  const topLevel = file.without(["env"]);
  if (!name) return topLevel;
  const environments = file.table("env");
  const label = `${file.file} (environment ${name})`;
  const workerName = file.optionalString("name")?.concat(`-${name}`);
  if (environments.keys.length === 0) {
    notes.push(`${file.file} has no environments, so ${name} has the top-level settings`);
    return new Table({ ...topLevel.values, name: workerName }, label);
  }
  if (!environments.keys.includes(name)) throw environments.error(name, `is missing: pass --env with one of ${environments.keys.join(", ")}`);

  const own = environments.table(name).without(TOP_LEVEL_ONLY);
  const lost = NOT_INHERITED.filter((field) => !own.keys.includes(field) && topLevel.keys.includes(field) && !isEmpty(topLevel.values[field]));
  if (lost.length > 0) notes.push(`env.${name} does not inherit these top-level fields: ${lost.join(", ")}`);
  return new Table({ ...topLevel.without(NOT_INHERITED).values, name: workerName, ...own.values }, label);
}

/**
 * Checks a build for which no environment is selected. A Worker without its bindings cannot work.
 *
 * @param {Table} file
 * @param {Table} config The fields that will be deployed.
 * @param {string[]} notes
 */
export function checkUnselected(file, config, notes) {
  const environments = file.table("env");
  if (environments.keys.length === 0) return;
  const complete = environments.keys.filter((name) => hasNamespaces(environments.table(name)));
  if (complete.length > 0 && !hasNamespaces(config)) throw file.error("durable_objects", `is only under env: pass --env with one of ${complete.join(", ")}`);
  notes.push(`using the top-level environment; --env selects one of ${environments.keys.join(", ")}`);
}
