//! Type definitions and timing for the Raft group.

use openraft::{Config, ConfigError, EmptyNode, SnapshotPolicy, StepDownPolicy};
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

use shardloom_control::{ControlCommand, ControlReply};

/// Timing of the Raft group.
///
/// openraft starts an election after the *maximum* election timeout plus a random one between the minimum and
/// the maximum. With the defaults, a dead leader is detected after 0.8 to 1.0 s, and a follower that is
/// starved for half a second on a busy machine does not start an election.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftTiming {
    /// The interval between heartbeats.
    pub heartbeat_ms: u64,
    /// The minimum random part of the election timeout.
    pub election_min_ms: u64,
    /// The fixed part of the election timeout, and the maximum of its random part.
    pub election_max_ms: u64,
    /// Entries between snapshots of the control state. The log before the last snapshot is purged.
    pub snapshot_every: u64,
}

impl Default for RaftTiming {
    fn default() -> Self {
        RaftTiming { heartbeat_ms: 100, election_min_ms: 300, election_max_ms: 500, snapshot_every: 2_000 }
    }
}

/// Entries retained behind a snapshot, so that a slightly lagging node does not need the snapshot.
const LOG_RETAINED_BEHIND_SNAPSHOT: u64 = 500;
/// The maximum number of entries per append. The control log is small, and a proposal for 10,000 shards is
/// about 50 KB.
const APPEND_ENTRIES_MAX: u64 = 64;
/// Milliseconds to install a snapshot, in addition to a transfer time that grows with its size.
const SNAPSHOT_INSTALL_MS: u64 = 10_000;

impl RaftTiming {
    /// Builds the openraft configuration. Fails if the values conflict, such as an election timeout below the
    /// heartbeat interval.
    pub fn config(&self) -> Result<Config, ConfigError> {
        Config {
            cluster_name: "shardloom".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            replication_lag_threshold: self.snapshot_every + LOG_RETAINED_BEHIND_SNAPSHOT,
            max_in_snapshot_log_to_keep: LOG_RETAINED_BEHIND_SNAPSHOT,
            max_payload_entries: APPEND_ENTRIES_MAX,
            install_snapshot_timeout: SNAPSHOT_INSTALL_MS,
            // The leader must survive a member that returns with an older copy of its log.
            allow_log_reversion: Some(true),
            // A restarted leader would campaign at once, even with elections disabled, and could depose its
            // successor. See `voting::elections`.
            enable_leader_restore: Some(false),
            // These two need RPCs that release 0.2.0 cannot decode.
            enable_pre_vote: Some(false),
            removed_leader_step_down: StepDownPolicy::Never,
            ..Config::default()
        }
        .validate()
    }
}

openraft::declare_raft_types!(
    /// The Raft group's types. Node addresses are stored elsewhere.
    pub TypeConfig:
        D = ControlCommand,
        R = ControlReply,
        NodeId = NodeId,
        Node = EmptyNode,
);

/// A term and the node that leads or campaigns in it.
type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
pub type Vote = openraft::Vote<LeaderId>;
/// The position of an entry in the control log.
pub type LogId = openraft::LogId<LeaderId>;
/// An entry of the control log.
pub type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<ControlCommand, Membership>>;
/// The voters and learners of the Raft group.
pub type Membership = openraft::Membership<NodeId, EmptyNode>;
/// A membership and the entry that set it.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, Vec<u8>>;
pub type RaftMetrics = openraft::RaftMetrics<TypeConfig>;

/// Returns the position of the entry at `index` that `leader` wrote in `term`.
pub(crate) fn log_id(term: u64, leader: NodeId, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}
