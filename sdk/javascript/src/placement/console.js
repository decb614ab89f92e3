// A `console` that discards its output, because shard functions, pool functions and weighers have no log.

const discard = () => {};

export const console = { debug: discard, error: discard, info: discard, log: discard, trace: discard, warn: discard };
