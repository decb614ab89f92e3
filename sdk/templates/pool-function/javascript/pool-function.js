// Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool.

/** @param {string} key */
export function poolOf(key) {
  return key.startsWith("eu/") ? "eu" : "";
}
