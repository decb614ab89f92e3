// `fetch` of a shard handler.

export function fetch() {
  throw new Error("a shard handler has no fetch: it answers at once. Send a message to a component of wasi:http, which sends the request (@shardloom/guest/messages)");
}
