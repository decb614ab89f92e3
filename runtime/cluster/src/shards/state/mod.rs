//! Shard state: the durable, readable result of applying the shard logs.
//!
//! The logs are authoritative, and the state follows them. On the owner the state has two layers: an
//! in-memory overlay that receives writes immediately, and the database, which holds only committed entries
//! (rule 14). Followers have only the database. A flush applies log entries to the database, after which the
//! logs can purge them.
//!
//! In reading order:
//! - [`limits`], `keys` and `meta` define what is stored.
//! - `generations` selects the current copy of a shard's state.
//! - `db` is the database, `db_writer` changes it, `opening` opens it, and `migration` imports an older one.
//! - `recent` and `overlay` are the in-memory layer, and `scan` reads both layers.
//! - `served` is a served shard's state, `frozen` a point-in-time view, `states` the set of served states,
//!   and `replay` builds one.
//! - `fold`, `unflushed` and `flusher` apply the logs to the database, and `flush_counts` collects metrics.
//! - `maintenance` compacts and verifies the database, `repair` handles damage, and [`salvage`] reads
//!   the states of a node that cannot start.
//! - `snapshot` transfers a state to another node.
//! - `backlog` throttles writers.
//! - `links` wires everything together.

mod backlog;
mod db;
mod db_writer;
mod error;
mod flush_counts;
mod flusher;
mod fold;
mod frozen;
mod generations;
mod keys;
pub mod limits;
mod links;
mod maintenance;
mod meta;
mod migration;
#[cfg(test)]
mod model;
mod opening;
mod overlay;
mod recent;
mod repair;
mod replay;
pub mod salvage;
mod scan;
mod served;
mod snapshot;
mod states;
mod unflushed;

pub use backlog::BacklogStats;
pub use error::{BatchWriteError, StateError};
pub use flush_counts::FlushStats;
pub use frozen::FrozenState;
pub use limits::StateOptions;
pub use scan::ScanLimit;
pub use served::{PriorOutcome, ServedState};
pub use shardloom_store::state::{StoreStats, open_tables_max};
pub use states::ServedStates;

pub(crate) use db::StateDb;
pub(crate) use flusher::{Compaction, StateEvent};
pub(crate) use keys::StateCopy;
pub(crate) use links::{StateLinks, StateWorkers, link};
pub(crate) use opening::{LEGACY_NAME, NAME, OpenedStateDb, PeerAvailability, open};
pub(crate) use replay::ReplayedState;
pub(crate) use served::Submission;
pub(crate) use snapshot::{SnapshotReceiver, SnapshotRequest, SnapshotSender, SnapshotSource};
pub(crate) use unflushed::Unflushed;
