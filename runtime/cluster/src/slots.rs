//! The assignment of the write-ahead log's registers. Numbers are never reused.

/// openraft's vote.
pub(crate) const VOTE: u64 = 1;
/// openraft's last known committed entry.
pub(crate) const COMMITTED: u64 = 2;
/// The last entry that was purged from the control log.
pub(crate) const PURGED: u64 = 3;
/// The first of the seal registers, one per shard.
pub(crate) const SEALS: u64 = 1 << 32;
/// The number of times that a release up to format level 9 made `state.db` durable. Only the migration reads
/// it.
pub(crate) const STATE_CHECKPOINTS: u64 = 4;
/// The disk id of this node's replicas, if it differs from that of the write-ahead log because their state
/// was once lost.
pub(crate) const DISK: u64 = 5;
/// The first of the registers that name the active copy of a shard's state, one per shard.
pub(crate) const STATES: u64 = 2 << 32;
