// The transcript entries that differ from workerd's, by label. The tests check both values.

export const DIFFERENCES = {
  "closes after a lost instance": {
    workerd: [],
    shardloom: [1012],
    reason: "Only the cluster suffers the fault. It makes clients reconnect, so that they send their unsaved edits again.",
  },
  "rejected handshake": {
    workerd: "Error: Unexpected server response: 403",
    shardloom: { code: 4403, reason: "members only" },
    reason: "The object's fetch runs in the connect hook, after the node has committed to a successful handshake.",
  },
  "writes just before abort": {
    workerd: [],
    shardloom: [["unsynced", 1]],
    reason: "An abort commits the call. workerd drops the writes since the object last waited.",
  },
  "closes after abort": {
    workerd: [1006, 1006, 1006],
    shardloom: [1012, 1012, 1012],
    reason: "An object cannot drop a connection without a close frame.",
  },
  "close without a code": {
    workerd: { code: 1005, reason: "" },
    shardloom: { code: 1000, reason: "" },
    reason: "The node's close frames always have a code.",
  },
  "reply to a client's close": {
    workerd: { code: 4001, reason: "from the object" },
    shardloom: { code: 4000, reason: "from the client" },
    reason: "The node has answered the close frame before the close handler runs.",
  },
  "multipart names that workerd misreads": {
    workerd: [["a", null], ["a%22", "C:b"]],
    shardloom: [["a", "€"], ['a"', "C:\\b"]],
    reason: "The parser is that of all handlers. It reads RFC 8187, and the names that browsers send.",
  },
  "foreign_keys after a write": {
    workerd: [{ foreign_keys: 1 }],
    shardloom: [{ foreign_keys: 0 }],
    reason: "SQLite ignores this pragma in a transaction, which a write opens on workerd. The node applies it, so that a migration can rebuild a table.",
  },
  "SQL parameter count": {
    workerd: "Error: Wrong number of parameter bindings for SQL query.",
    shardloom: "Error: wrong number of values: the statement takes 2, but got 1: SQLITE_RANGE",
    reason: "The message is the node's.",
  },
  "SQL syntax error": {
    workerd: 'Error: near "SELEKT": syntax error at offset 0: SQLITE_ERROR',
    shardloom: 'Error: near "SELEKT": syntax error: SQLITE_ERROR',
    reason: "The node does not report the offset.",
  },
  "SQL row counters": {
    workerd: { written: 4, read: 2 },
    shardloom: { written: 2, read: 1 },
    reason: "workerd patches SQLite to count scanned rows and index entries. The node knows only returned and changed rows.",
  },
  "deferred foreign key": {
    workerd: [],
    shardloom: "Error: FOREIGN KEY constraint failed: SQLITE_CONSTRAINT (extended: SQLITE_CONSTRAINT_FOREIGNKEY)",
    reason: "Outside of an explicit transaction, the node checks foreign keys after each statement.",
  },
};
