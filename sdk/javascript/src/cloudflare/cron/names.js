// The key and the timer of cron triggers, in the objects' workload.

/** The scheduler's key, and the prefix of each run's key. No class can have this name. The node's `durable_objects.rs` repeats it. */
export const CRON_KEY = "cron-triggers";
/** The name of the only timer of each of those keys. */
export const CRON_TIMER = "cron";
