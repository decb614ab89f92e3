// Checks which object features are available, so that the dashboard sends no request that must fail.

import { read } from "./api.js";
import { cluster } from "./cluster.js";

/** @import { Status, Workload } from '../shapes.js' */

/** The format level that introduced object sizes and history. */
const SIZES_AND_HISTORY_LEVEL = 11;

/**
 * Returns a workload if it is deployed and has object scope.
 *
 * @param {string} name
 * @returns {Workload | undefined}
 */
export function objectWorkload(name) {
  return cluster.workloads?.find((workload) => workload.name === name && workload.state_scope === "object");
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>}
 */
export async function supportsSizesAndHistory(signal) {
  /** @type {Status} */
  const status = cluster.status ?? (await read("/v1/status", { signal }));
  return (status.formats?.level ?? 0) >= SIZES_AND_HISTORY_LEVEL;
}
