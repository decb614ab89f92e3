//! The fields that format levels above 1 added to the control state, in one struct per level.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::key_from::KeyFrom;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::lease::LeaseBound;

use crate::certificates::Certificates;
use crate::erasures::Erasures;
use crate::exclusions::Exclusions;
use crate::level::FormatLevel;
use crate::member::JoinRecords;
use crate::restores::Restores;
use crate::secrets::Secrets;

/// The fields that level 2 added to the control state. At level 1 they have their default values and are not
/// in snapshots. From level 2, each snapshot stores them after the level 1 data.
///
/// Fields are encoded by position. The fields of a released level must not change, so each new level gets its
/// own struct.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Later {
    /// The cluster's active format level.
    pub level: FormatLevel,
    /// The current CA, and any rotation in progress.
    pub certificates: Certificates,
    /// The members that must not own shards.
    pub exclusions: Exclusions,
}

/// The fields that level 3 added to the control state. Below that level they have their default values and
/// are not in snapshots. From level 3, snapshots store them after [`Later`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level3 {
    /// The workloads whose state was deleted, and when.
    pub erasures: Erasures,
    /// The key source of each undeployed workload, which determines where its remaining state is.
    pub keys_left_by: BTreeMap<String, KeyFrom>,
}

/// The fields that level 4 added. Snapshots store them after those of level 3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level4 {
    pub restores: Arc<Restores>,
    /// The maximum lease duration.
    pub leases: LeaseBound,
    /// The credentials that nodes joined with, so that a node whose reply was lost can be admitted again.
    pub joined: JoinRecords,
}

/// The fields that level 5 added. Snapshots store them after those of level 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level5 {
    /// The members that do not respond to the leader.
    pub unreachable: BTreeSet<NodeId>,
    /// The workloads whose keys a deploy may map to other shards, each with the index of the entry that
    /// marked it. Nothing is written for these workloads.
    pub movable: BTreeMap<String, u64>,
    /// The undeployed workloads that used object scope.
    pub objects_left: BTreeSet<String>,
}

/// The fields that level 6 added. Snapshots store them after those of level 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level6 {
    /// The workloads whose timers and incoming messages are paused.
    pub paused: BTreeSet<String>,
}

/// The fields that level 7 added. Snapshots store them after those of level 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level7 {
    /// The time until which senders retain acknowledged messages, in milliseconds since 1970.
    pub messages_retained_until: u64,
}

/// The fields that level 8 added. Snapshots store them after those of level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Level8 {
    /// The index of the latest operator decision about each member.
    pub decided: BTreeMap<NodeId, u64>,
    /// Workload secrets, which only guests can read.
    pub secrets: Secrets,
}
