//! The control state, which results from applying the control log. It is identical on every node at the same
//! index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::map_codec::decode_changes;
use shardloom_sharding::protocol::control::ShardControl;

use crate::access::AccessTokens;
use crate::admin_operations::AdminOperations;
use crate::audit::AuditLog;
use crate::bootstrap::BootstrapConfig;
use crate::events::{Event, EventRing};
use crate::history::{self, AbsenceReason, ProposalContext, ShardHistory};
use crate::level::FormatLevel;
use crate::level_fields::{Later, Level3, Level4, Level5, Level6, Level7, Level8};
use crate::member::Member;
use crate::outcome::ControlRejection;
use crate::settings::Settings;
use crate::versions::Workload;
use crate::weigher::WeigherState;

/// All state that the control log determines, for a bootstrapped cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ControlState {
    /// The properties that were fixed at bootstrap.
    pub founding: BootstrapConfig,
    /// All members, including pending ones.
    pub members: BTreeMap<NodeId, Member>,
    /// The ids of removed nodes, which can never rejoin.
    pub removed: BTreeSet<NodeId>,
    /// The lifetime in seconds of each outstanding join token, by the digest of its secret.
    pub tokens: BTreeMap<Digest, u32>,
    /// Deployed workloads.
    pub workloads: BTreeMap<String, Workload>,
    /// The last version of each undeployed workload, so that version numbers are never reused.
    pub retired: BTreeMap<String, u64>,
    /// The weigher, if one is set.
    pub weigher: Option<WeigherState>,
    /// One weight per shard.
    pub weights: Vec<u32>,
    /// The committed and pending shard maps.
    pub shards: ShardControl,
    pub settings: Settings,
    /// The shard function of each undeployed workload (`None` for the built-in one), which determines where
    /// its remaining state is.
    pub left_by: BTreeMap<String, Option<Digest>>,
    /// The API tokens.
    pub access: AccessTokens,
    pub audit: AuditLog,
    pub events: EventRing,
    /// The recent placement changes of each shard.
    pub history: ShardHistory,
    /// The fields added by level 2. Once the cluster is at that level, snapshots store them after all of the
    /// above.
    #[serde(skip)]
    pub later: Later,
    /// The fields added by level 3. Snapshots store this and the following levels in order.
    #[serde(skip)]
    pub level_3: Level3,
    #[serde(skip)]
    pub level_4: Level4,
    #[serde(skip)]
    pub level_5: Level5,
    #[serde(skip)]
    pub level_6: Level6,
    #[serde(skip)]
    pub level_7: Level7,
    #[serde(skip)]
    pub level_8: Level8,
    /// The running backups, each with the time until which it needs delivered messages. Stored in its own
    /// snapshot section.
    #[serde(skip)]
    pub backups: BTreeMap<u64, u64>,
    /// Multi-step admin operations, from level 10. Stored in its own snapshot section.
    #[serde(skip)]
    pub admin_operations: Arc<AdminOperations>,
    /// The index of the entry that created each join token, if this node applied that entry. Not stored in
    /// snapshots.
    #[serde(skip)]
    pub token_entries: BTreeMap<Digest, u64>,
}

/// The shards whose assignment an entry changed. The protocol's shells consume this.
pub type ChangedShards = Vec<ShardId>;

impl ControlState {
    pub(crate) fn bootstrap(index: u64, founding: BootstrapConfig) -> ControlState {
        let founder = founding.founder.clone();
        ControlState {
            members: BTreeMap::from([(founder.node, founder)]),
            removed: BTreeSet::new(),
            tokens: BTreeMap::new(),
            workloads: BTreeMap::new(),
            retired: BTreeMap::new(),
            weigher: None,
            weights: vec![1; founding.shard_count as usize],
            shards: ShardControl::new(founding.shard_count),
            settings: Settings::bootstrap(founding.replicas),
            left_by: BTreeMap::new(),
            access: AccessTokens::bootstrap(founding.admin_token, index),
            audit: AuditLog::default(),
            events: EventRing::default(),
            history: ShardHistory::default(),
            later: Later::default(),
            level_3: Level3::default(),
            level_4: Level4::default(),
            level_5: Level5::default(),
            level_6: Level6::default(),
            level_7: Level7::default(),
            level_8: Level8::default(),
            backups: BTreeMap::new(),
            admin_operations: Arc::default(),
            token_entries: BTreeMap::new(),
            founding,
        }
    }

    /// Returns the cluster's active format level.
    pub fn level(&self) -> FormatLevel {
        self.later.level
    }

    /// Records an event, unless it requires a newer format level than the cluster's.
    pub fn record_event(&mut self, index: u64, event: Event) {
        if event.level() <= self.level() {
            self.events.add(index, event);
        }
    }

    /// Decodes the shard changes of an entry, and drops any that would assign a shard to a non-member.
    pub(crate) fn decode_valid_changes(&self, encoded: &[u8]) -> Result<Vec<Change>, ControlRejection> {
        let malformed =
            |error: &dyn std::fmt::Display| ControlRejection::Malformed { reason: error.to_string() };
        let mut changes = decode_changes(encoded).map_err(|error| malformed(&error))?;
        changes.retain(|change| self.assigns_only_members(change));
        Ok(changes)
    }

    /// Records the reasons for the proposed changes of these shards, while the current state still shows
    /// them.
    pub(crate) fn record_change_reasons(
        &mut self,
        changed: &[ShardId],
        absent: &BTreeMap<NodeId, AbsenceReason>,
        repair: bool,
    ) {
        let newcomers = history::newcomers(&self.members, self.shards.committed());
        let (members, exclusions) = (&self.members, &self.later.exclusions);
        let context = ProposalContext { members, newcomers: &newcomers, absent, exclusions, repair };
        for shard in changed {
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
