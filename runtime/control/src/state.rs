//! The control state, which results from applying the control log. It is identical on every node at the same
//! index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::layout::PoolLayout;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::map_codec::decode_changes;
use shardloom_sharding::pools::Pools;
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::protocol::lease::LeaseBound;

use crate::access::AccessTokens;
use crate::admin_operations::AdminOperations;
use crate::audit::AuditLog;
use crate::bootstrap::BootstrapConfig;
use crate::certificates::Certificates;
use crate::erasures::Erasures;
use crate::events::{Event, EventRing};
use crate::exclusions::Exclusions;
use crate::fences::Fences;
use crate::history::{self, AbsenceReason, ProposalContext, ShardHistory};
use crate::level::FormatLevel;
use crate::member::{JoinRecords, Member};
use crate::outcome::ControlRejection;
use crate::releases::Applications;
use crate::restores::Restores;
use crate::secrets::Secrets;
use crate::settings::Settings;
use crate::versions::{FunctionLock, Workload};
use crate::weigher::{WeigherConfig, WeigherState};

/// All state that the control log determines, for a bootstrapped cluster.
///
/// The derived encoding is the level 1 part of a snapshot. It is positional, so the fields without
/// `#[serde(skip)]` must keep their order, and no other field may join them. The snapshot codec appends the
/// skipped fields, which have their default values below the format level that introduced them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ControlState {
    /// The properties that were fixed at bootstrap.
    pub founding: BootstrapConfig,
    /// The cluster's active format level.
    #[serde(skip)]
    pub level: FormatLevel,

    // Membership.
    /// All members, including pending ones.
    pub members: BTreeMap<NodeId, Member>,
    /// The ids of removed nodes, which can never rejoin.
    pub removed: BTreeSet<NodeId>,
    /// The members that do not respond to the leader.
    #[serde(skip)]
    pub unreachable: BTreeSet<NodeId>,
    /// The index of the latest operator decision about each member.
    #[serde(skip)]
    pub decided: BTreeMap<NodeId, u64>,
    /// The lifetime in seconds of each outstanding join token, by the digest of its secret.
    pub tokens: BTreeMap<Digest, u32>,
    /// The index of the entry that created each join token, if this node applied that entry. Not stored in
    /// snapshots.
    #[serde(skip)]
    pub token_entries: BTreeMap<Digest, u64>,
    /// The credentials that nodes joined with, so that a node whose reply was lost can be admitted again.
    #[serde(skip)]
    pub joined: JoinRecords,
    /// The current CA, and any rotation in progress.
    #[serde(skip)]
    pub certificates: Certificates,

    // Workloads.
    /// Deployed workloads.
    pub workloads: BTreeMap<String, Workload>,
    #[serde(skip)]
    pub applications: Applications,
    /// The last version of each undeployed workload, so that version numbers are never reused.
    pub retired: BTreeMap<String, u64>,
    /// The workloads whose timers and incoming messages are paused.
    #[serde(skip)]
    pub paused: BTreeSet<String>,
    #[serde(skip)]
    pub fences: Fences,
    /// The workloads whose keys a deploy may map to other shards, each with the index of the entry that
    /// marked it. Nothing is written for these workloads, except as a [`FunctionLock`] permits.
    #[serde(skip)]
    pub movable: BTreeMap<String, u64>,
    /// The latest lock of each workload. Use [`ControlState::function_lock`] to find out whether it holds.
    #[serde(skip)]
    pub function_locks: BTreeMap<String, FunctionLock>,
    /// Workload secrets, which only guests can read.
    #[serde(skip)]
    pub secrets: Secrets,

    // Shard placement.
    /// The weigher, if one is set.
    pub weigher: Option<WeigherState>,
    #[serde(skip)]
    pub weigher_config: WeigherConfig,
    /// One weight per shard.
    pub weights: Vec<u32>,
    /// The committed and pending shard maps.
    pub shards: ShardControl,
    #[serde(skip)]
    pub pools: Arc<Pools>,
    /// Placement constraints: quarantined members, and the labels that workloads require of shard owners.
    #[serde(skip)]
    pub exclusions: Exclusions,
    /// The maximum lease duration.
    #[serde(skip)]
    pub leases: LeaseBound,

    pub settings: Settings,

    // The state of undeployed workloads.
    /// The shard function of each undeployed workload (`None` for the built-in one), which determines where
    /// its remaining state is.
    pub left_by: BTreeMap<String, Option<Digest>>,
    /// The key source of each undeployed workload, which determines where its remaining state is.
    #[serde(skip)]
    pub keys_left_by: BTreeMap<String, KeyFrom>,
    /// The undeployed workloads that used object scope.
    #[serde(skip)]
    pub objects_left: BTreeSet<String>,
    /// The pools of each undeployed workload that chose any.
    #[serde(skip)]
    pub pools_left: BTreeMap<String, PoolLayout>,
    /// The access rules of each undeployed workload that had any.
    #[serde(skip)]
    pub rules_left: BTreeMap<String, AccessRules>,
    /// The workloads whose state was deleted, and when.
    #[serde(skip)]
    pub erasures: Erasures,

    // Backups, restores and other operations of several steps.
    /// The running backups, each with the time until which it needs delivered messages.
    #[serde(skip)]
    pub backups: BTreeMap<u64, u64>,
    /// When the last backup of all shards was stored, in milliseconds since 1970.
    #[serde(skip)]
    pub last_backup_unix_ms: Option<u64>,
    /// The time until which senders retain acknowledged messages, in milliseconds since 1970.
    #[serde(skip)]
    pub messages_retained_until: u64,
    #[serde(skip)]
    pub restores: Arc<Restores>,
    #[serde(skip)]
    pub admin_operations: Arc<AdminOperations>,
    /// The index of the last entry that began or ended a reshard.
    #[serde(skip)]
    pub last_reshard_step: u64,

    // API access, and records for operators.
    /// The API tokens.
    pub access: AccessTokens,
    pub audit: AuditLog,
    pub events: EventRing,
    /// The recent placement changes of each shard.
    pub history: ShardHistory,
}

/// The shards whose assignment an entry changed. The protocol's shells consume this.
pub type ChangedShards = Vec<ShardId>;

impl ControlState {
    pub(crate) fn bootstrap(index: u64, bootstrap_config: BootstrapConfig) -> ControlState {
        let founder = bootstrap_config.founder.clone();
        ControlState {
            level: FormatLevel::default(),
            members: BTreeMap::from([(founder.node, founder)]),
            removed: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            decided: BTreeMap::new(),
            tokens: BTreeMap::new(),
            token_entries: BTreeMap::new(),
            joined: JoinRecords::default(),
            certificates: Certificates::default(),
            workloads: BTreeMap::new(),
            applications: Applications::new(),
            retired: BTreeMap::new(),
            paused: BTreeSet::new(),
            fences: Fences::default(),
            movable: BTreeMap::new(),
            function_locks: BTreeMap::new(),
            secrets: Secrets::default(),
            weigher: None,
            weigher_config: WeigherConfig::new(),
            weights: vec![1; bootstrap_config.shard_count as usize],
            shards: ShardControl::new(bootstrap_config.shard_count),
            pools: Arc::new(Pools::new(bootstrap_config.shard_count)),
            exclusions: Exclusions::default(),
            leases: LeaseBound::default(),
            settings: Settings::bootstrap(bootstrap_config.replicas),
            left_by: BTreeMap::new(),
            keys_left_by: BTreeMap::new(),
            objects_left: BTreeSet::new(),
            pools_left: BTreeMap::new(),
            rules_left: BTreeMap::new(),
            erasures: Erasures::default(),
            backups: BTreeMap::new(),
            last_backup_unix_ms: None,
            messages_retained_until: 0,
            restores: Arc::default(),
            admin_operations: Arc::default(),
            last_reshard_step: 0,
            access: AccessTokens::bootstrap(bootstrap_config.admin_token, index),
            audit: AuditLog::default(),
            events: EventRing::default(),
            history: ShardHistory::default(),
            founding: bootstrap_config,
        }
    }

    /// Returns the cluster's active format level.
    pub fn level(&self) -> FormatLevel {
        self.level
    }

    /// Records an event, unless it requires a newer format level than the cluster's.
    pub fn record_event(&mut self, index: u64, event: Event) {
        if event.level() <= self.level() {
            self.events.add(index, event);
        }
    }

    /// Decodes the shard changes of an entry, and drops any that would assign a shard to a node that is not
    /// a member, or is outside its pool.
    pub(crate) fn decode_valid_changes(&self, bytes: &[u8]) -> Result<Vec<Change>, ControlRejection> {
        let malformed_error =
            |error: &dyn std::fmt::Display| ControlRejection::Malformed { reason: error.to_string() };
        let mut changes = decode_changes(bytes).map_err(|error| malformed_error(&error))?;
        changes.retain(|change| self.assigns_only_members(change) && self.stays_in_pool(change));
        Ok(changes)
    }

    /// Records the reasons for the proposed changes of these shards, while the current state still shows
    /// them.
    pub(crate) fn record_change_reasons(
        &mut self,
        changed_shards: &[ShardId],
        absent: &BTreeMap<NodeId, AbsenceReason>,
        repair: bool,
    ) {
        let newcomers = history::newcomers(&self.members, self.shards.committed());
        let (members, exclusions) = (&self.members, &self.exclusions);
        let groups = self.groups();
        for shard in changed_shards {
            let Some(constraints) = groups.constraints(*shard) else { continue };
            let context =
                ProposalContext { members, newcomers: &newcomers, absent, exclusions, constraints, repair };
            let row = self.shards.row(*shard);
            if let Some(pending) = &row.pending {
                self.history.record_proposal(*shard, history::reasons(&row.committed, pending, &context));
            }
        }
    }

    /// Returns the weigher. Fails if it is no longer `component`.
    pub(crate) fn weigher_mut(&mut self, component: Digest) -> Result<&mut WeigherState, ControlRejection> {
        self.weigher.as_mut().filter(|w| w.component == component).ok_or(ControlRejection::WeigherReplaced)
    }
}
