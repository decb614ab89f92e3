/**
 * Drops everything that the call has changed so far: values, timers, messages, events, frames and a requested erasure. The
 * call continues, and its later changes commit as usual. Ephemeral events and HTTP requests are not affected.
 */
export function discard(): void;
