//! Limits on shard state, each with its unit and rationale.

use std::time::Duration;

/// The maximum key size. Keys are stored in the database's indexes, which must stay small.
pub const KEY_BYTES_MAX: usize = 2 << 10;
/// The maximum size of a row's value, except in the large row of a message.
pub const VALUE_BYTES_MAX: usize = shardloom_protocol::batch::ROW_BYTES_MAX;
/// The maximum encoded size of one call's batch, without the values of large rows. It must fit in one message
/// between nodes together with other batches.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// The number of recent replies per shard that replicas store, for callers whose owner failed before
/// replying. It covers replies that were in flight when their batches left the log.
pub const REPLIES_MAX: usize = 128;
/// The number of replies per shard that the owner keeps in memory for retries. More than the number of calls
/// that can be queued for one shard.
pub(crate) const RECENT_MAX: usize = 2_048;
/// The total size of those replies.
pub(crate) const RECENT_BYTES_MAX: usize = 256 << 10;
/// The number of retryable requests per shard that the owner remembers, at 16 bytes each. Normally this is
/// the number that the shard executes in twice the duration of the slowest call in flight. Beyond this limit,
/// a retried call's outcome is unknown.
pub(crate) const REQUESTS_MAX: usize = 64 << 10;
/// The size of the retryable requests stored in the database. They form one value, which is written on every
/// flush. On a busy shard each takes two bytes.
pub(crate) const REQUESTS_STORED_BYTES_MAX: usize = 48 << 10;
/// The largest reply that is stored. For a larger one, only the fact that it was sent is stored.
pub const REPLY_STORED_BYTES_MAX: usize = 4 << 10;

/// The capacity of the shell's batch queue. More than the number of calls that a node runs concurrently.
pub(crate) const BATCHES_WAITING_MAX: usize = 1024;
/// The capacity of the shell's state event queue. Each flush or snapshot produces one event.
pub(crate) const EVENTS_WAITING_MAX: usize = 64;
/// The capacity of the snapshot request queue from the shell to the sender, which drains it immediately.
pub(crate) const REQUESTS_WAITING_MAX: usize = 1024;
/// The maximum number of batches per iteration of the shell's loop.
pub(crate) const ITERATION_BATCHES_MAX: usize = 256;

/// Options for the shard states on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateOptions {
    /// A shard is flushed once this many bytes of its log are unflushed. Limits the replay needed to start
    /// serving it.
    pub flush_bytes: u64,
    /// All shards are flushed once this many bytes are unflushed in total.
    pub flush_total_bytes: u64,
    /// Writes wait while this node's unflushed writes take this many bytes of memory. All shards are flushed
    /// at half of it. The owner frees flushed bytes at the end of a round, so it holds up to twice as many.
    pub unflushed_bytes_max: u64,
    /// How long a throttled write waits before it is rejected. Half of a call's default deadline.
    pub backlog_wait: Duration,
    /// The maximum time that a state lags behind its log.
    pub flush_every: Duration,
    /// Bytes of a shard's log retained for a lagging replica, or the size of the shard's state if that is
    /// larger. Beyond that, a snapshot is cheaper than the log.
    pub log_retained_bytes: u64,
    /// Bytes of the log retained while a replica is built from a snapshot, if the disk has space. A second
    /// snapshot would take as long and fall behind in the same way.
    pub log_retained_for_copy_bytes: u64,
    /// The memory for cached state, in bytes.
    pub cache_bytes: u64,
    /// The interval at which old log entries and stored replies are removed. It is a part of the time that
    /// erased data stays on the disk.
    pub expire_every: Duration,
}

impl Default for StateOptions {
    fn default() -> StateOptions {
        // A flush has a fixed cost per shard, however little has changed. With 8 MiB and 5 s, writes from 64
        // clients were a sixth slower.
        StateOptions {
            flush_bytes: 1 << 20,
            flush_total_bytes: 32 << 20,
            unflushed_bytes_max: 64 << 20,
            backlog_wait: Duration::from_secs(5),
            flush_every: Duration::from_secs(10),
            log_retained_bytes: 64 << 20,
            log_retained_for_copy_bytes: 16 << 30,
            cache_bytes: 64 << 20,
            expire_every: Duration::from_secs(3600),
        }
    }
}

/// The memory that an owner needs for an unflushed row, beyond its key and value, in bytes.
pub(crate) const UNFLUSHED_ROW_BYTES: usize = 256;

/// A log retains at most the free disk space divided by this for a replica that is being built, because
/// several may be built at once.
pub(crate) const COPY_LOG_DISK_DIVISOR: u64 = 8;

/// The minimum interval between flushes. Each costs the disk as much as a few hundred writes.
pub(crate) const FLUSH_PAUSE: Duration = Duration::from_millis(200);
/// The retry delay after a flush failed, or found all its shards held.
pub(crate) const FLUSH_RETRY: Duration = Duration::from_millis(500);
/// Bytes of a log that are read at once.
pub(crate) const FOLD_BYTES_MAX: usize = 1 << 20;
/// Bytes of one shard's log per commit. They are sorted in memory.
pub(crate) const FLUSH_SHARD_BYTES_MAX: usize = 4 << 20;
/// The interval at which a flush checks whether compaction has caught up. It is shorter than a typical step.
pub(crate) const STALL_POLL: Duration = Duration::from_millis(20);

/// The interval at which compaction looks for work that has become due with age.
pub(crate) const COMPACTION_POLL: Duration = Duration::from_secs(5);
/// The retry delay for background work that lacks disk space.
pub(crate) const NO_SPACE_RETRY: Duration = Duration::from_secs(2);
/// The rate at which tables are verified. It is a small part of a slow cloud disk, and covers 100 GB in 3.5
/// hours.
pub(crate) const SCRUB_BYTES_PER_SECOND: f64 = (8 << 20) as f64;
/// The pause between two passes over all tables. The first pass begins when the node starts.
pub(crate) const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The most live data with which the write-ahead log is rewritten to remove purged entries. It is several
/// times the unflushed writes of a busy node.
pub(crate) const EXPIRY_LOG_BYTES_MAX: u64 = 512 << 20;

/// The number of flushed entries retained in the log, so that a slightly lagging replica needs no snapshot.
pub(crate) const RETAINED_ENTRIES: usize = 64;
/// The total size of those entries.
pub(crate) const RETAINED_BYTES: usize = 64 << 10;
/// The number of shards flushed together on a full disk when none has entries in the oldest log segment.
/// Small, to limit the space needed.
pub(crate) const FULL_ROUND_SHARDS: usize = 16;

/// The most rows that a scan reads per page. Each page searches every run of the shard, and copies its part
/// of the overlay under a lock.
pub(crate) const SCAN_PAGE_ROWS: usize = 256;

/// The number of snapshots that a node sends concurrently.
pub(crate) const SNAPSHOTS_IN_FLIGHT: usize = 2;
/// The number of snapshots queued for sending. The protocol retries requests that do not fit.
pub(crate) const SNAPSHOTS_WAITING_MAX: usize = 16 << 10;
/// The number of snapshots received concurrently. Each has a thread. Further snapshots are rejected and
/// resent later.
pub(crate) const INCOMING_SNAPSHOTS_MAX: usize = 64;
/// Bytes of rows in one part of a snapshot.
pub(crate) const SNAPSHOT_PART_BYTES: usize = 1 << 20;
/// The time allowed for the receiver to write a part to its database.
pub(crate) const SNAPSHOT_PART_WAIT: Duration = Duration::from_secs(30);
/// The longest time after a transfer in which a repeated request for it is ignored. A short transfer is cheap
/// to repeat, so the wait is never longer than the transfer.
pub(crate) const SNAPSHOT_INSTALL_WAIT: Duration = Duration::from_secs(5);
/// The unused sending time that later parts may make up for, so that a receiver's syncs do not lower the
/// rate.
pub(crate) const SNAPSHOT_BURST: Duration = Duration::from_millis(250);
