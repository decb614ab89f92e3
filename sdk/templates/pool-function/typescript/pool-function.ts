// Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool.

export function poolOf(key: string): string {
  return key.startsWith("eu/") ? "eu" : "";
}
