// Checks which object features are available, so that the dashboard sends no request that must fail.

import { cluster } from "./cluster.js";

/** @import {  Workload } from '../shapes.js' */

/**
 * Returns a workload if it is deployed and has object scope.
 *
 * @param {string} name
 * @returns {Workload | undefined}
 */
export function objectWorkload(name) {
  return cluster.workloads?.find((workload) => workload.name === name && workload.state_scope === "object");
}
