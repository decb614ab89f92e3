//! Consensus: membership, the control log, and this node's part in the shard handover protocol. This is the
//! only crate that depends on openraft and chitchat. It knows nothing about HTTP or guests.
//!
//! | topic | modules |
//! |---|---|
//! | node startup | [`mod@start`], then [`handle`] (the server's interface) and [`service`] (peer requests) |
//! | the control log | [`raft`] replicates it, [`control_log`] writes to it; `shardloom-control` defines its contents |
//! | bootstrap and discovery | [`discovery`] |
//! | membership, voters, leadership | [`membership`], [`voting`], [`leadership`] |
//! | node identities and addresses | [`nodes`], [`gossip`] |
//! | shards and their state | [`shards`] |
//! | a data directory that no node can start on | [`salvage`] |
//! | upgrades | [`formats`], [`control_log::builds`], [`control_log::level_raiser`] |
//! | certificates | [`certificates`] |
//! | time | [`clock`], [`boots`] |

mod blocking;
pub mod boots;
pub mod certificates;
pub mod clock;
pub mod control_log;
pub mod discovery;
mod error;
pub mod formats;
#[cfg(test)]
mod golden;
pub mod gossip;
pub mod handle;
pub mod leadership;
pub mod membership;
pub mod mutation;
pub mod nodes;
pub mod raft;
pub mod salvage;
pub mod service;
pub mod shards;
mod slots;
pub mod start;
pub mod voting;

pub use control_log::limits::{ControlLimits, ControlUsage};
pub use discovery::{BootstrapPlan, DiscoveryConfig};
pub use error::ClusterError;
pub use handle::{Cluster, ClusterHandle, ClusterStats};
pub use membership::invitation::CreateTokenError;
pub use start::{ClusterOptions, StartMode, start, start_with};
