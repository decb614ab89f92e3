/// <reference path="./world.d.ts" />

/**
 * Erases the object of the call once the call has replied: its values, its timers, the messages that wait for it, and the replies of
 * earlier calls. What this call writes goes, too; the messages that it sends arrive. If the call fails, nothing is erased.
 *
 * Throws Invalid where the state belongs to the shard. A component that uses this runs on Shardloom alone.
 */
export function erase(): void;
