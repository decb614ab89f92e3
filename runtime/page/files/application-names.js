// The names of applications, and the workloads that belong to them.

import { cluster } from "./cluster.js";
import { make } from "./dom.js";
import { segment } from "./words.js";

/** @import { Child } from './dom.js' */

/**
 * Splits a full name, such as `shop@staging`. The default environment is the empty string.
 *
 * @param {string} name
 */
export function splitName(name) {
  const [base = "", environment = ""] = name.split("@");
  return { base, environment };
}

/**
 * Returns the names of the applications whose running releases include a workload.
 *
 * @param {string} workload
 */
export function applicationsOf(workload) {
  return (cluster.applications ?? []).filter(({ workloads }) => workloads.includes(workload)).map(({ name }) => name);
}

/**
 * @param {string} name
 * @param {...Child} children
 */
export function applicationLink(name, ...children) {
  return make("a", { href: `#applications/${segment(name)}` }, ...children);
}
