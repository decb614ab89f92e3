//! A node's view of its cluster: the applied control state, and the node's own status in it.

pub(crate) mod capture;
pub(crate) mod inherited;
mod orphaned_states;
pub mod owned_shards;
mod pools;
mod releases;
pub mod remedies;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use shardloom_api::nodes::{NodeRole, NodeState};
use shardloom_cluster::leadership::inputs::MovesSummary;
use shardloom_control::admin_operations::{AdminOperations, Reshard};
use shardloom_control::releases::Applications;
use shardloom_control::{
    self as control, AccessTokens, ControlState, Erasures, Fences, FormatLevel, FunctionLock, Labels,
    Restores, Secrets, Settings, WeigherConfig, WeigherState, WorkloadSecrets, WorkloadVersion,
};
use shardloom_objects::messages::RestoreHistory;
use shardloom_objects::timers::RESTORING;
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::environment::Names;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::layout::PoolLayout;
use shardloom_protocol::workload::{BodyMode, InstanceReuse, StateScope, WorkloadSpec};
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::{ClusterId, Epoch, NodeId, ShardId, Term};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::pools::Pools;
use shardloom_sharding::protocol::leader::MoveCounters;
use shardloom_sharding::protocol::lease::{IMPLICIT_TIMING, LeaseBound};
use shardloom_sharding::protocol::timing::{Time, add_drift_margin};
use shardloom_sharding::route::{HandoverStatus, LeaderStatus, LeaseStatus, ShardView};

/// The timer with which the JavaScript SDK runs the timeouts of a resident object.
pub const WAKE_TIMER: &str = "$wake";

/// A consistent snapshot of the cluster, replaced as a whole on every change.
#[derive(Debug, Clone)]
pub struct View {
    pub cluster_id: ClusterId,
    /// The node whose view this is.
    pub this_node: NodeId,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub term: Term,
    /// The newest control log index that this view includes.
    pub applied: u64,
    /// The configured number of replicas per shard.
    pub replicas: u32,
    /// The number of replicas per shard that the current nodes allow.
    pub replicas_possible: u32,
    /// The cluster's format level.
    pub format_level: FormatLevel,
    /// Cluster settings.
    pub settings: Settings,
    /// Progress of shard moves, as reported by the leader.
    pub moves: Arc<MovesSummary>,
    /// The committed shard map, which also defines the cluster's shard count.
    pub map: Arc<ShardMap>,
    pub pools: Arc<Pools>,
    /// The running reshard.
    pub reshard: Option<Arc<Reshard>>,
    /// The index of the last entry that began or ended a reshard.
    pub last_reshard_step: u64,
    /// Shards with a valid but uncommitted proposal, and whether the leader has suspended it for now. All
    /// other shards are settled.
    pub unsettled: Arc<BTreeMap<ShardId, HandoverStatus>>,
    /// Shards of other nodes that are proposed to move to this node.
    pub incoming_shards: Arc<BTreeSet<ShardId>>,
    /// All members, including nodes that have asked to join.
    pub members: BTreeMap<NodeId, Member>,
    /// Deployed workloads, by name.
    pub workloads: BTreeMap<String, Arc<Workload>>,
    pub applications: Applications,
    /// The workload of each `--host` of a current version or a canary.
    pub hosts: BTreeMap<String, String>,
    /// For each workload, the gateways that have the grant to invoke it.
    pub invokers: BTreeMap<String, Arc<BTreeSet<String>>>,
    /// The labels that each workload requires of shard owners.
    pub required_labels: BTreeMap<String, Labels>,
    /// For each undeployed workload, the shard function that placed its state.
    pub undeployed_shard_functions: BTreeMap<String, Option<Digest>>,
    /// The key source of each undeployed workload.
    pub undeployed_key_sources: BTreeMap<String, KeyFrom>,
    /// Undeployed workloads whose state has object scope.
    pub undeployed_object_scoped: BTreeSet<String>,
    /// The pools of the undeployed workloads that chose any.
    pub undeployed_pools: BTreeMap<String, PoolLayout>,
    /// The access rules of the undeployed workloads that have any.
    pub undeployed_rules: BTreeMap<String, AccessRules>,
    /// Workloads whose key placement a deploy may be about to change. A write by such a workload must clear
    /// this flag first, unless its lock permits the write.
    pub movable: BTreeSet<String>,
    /// The movable workloads for which a new shard function is being compared.
    pub function_locks: BTreeMap<String, FunctionLock>,
    /// Workloads whose timers and incoming messages are paused.
    pub paused: BTreeSet<String>,
    pub fences: Fences,
    /// When the last backup of all shards was stored, in Unix milliseconds.
    pub last_backup_unix_ms: Option<u64>,
    /// Senders retain messages until this time, in Unix milliseconds, even after delivery is confirmed.
    pub messages_retained_until: u64,
    /// Encrypted secrets, which only guests can read.
    pub secrets: Arc<Secrets>,
    /// State deletions, by workload and log index.
    pub erasures: Arc<Erasures>,
    /// Backup restores.
    pub restores: Arc<Restores>,
    /// Multi-step admin operations.
    pub operations: Arc<AdminOperations>,
    /// The weigher, once one is set.
    pub weigher: Option<WeigherView>,
    /// One weight per shard, or `None` while all weights are 1.
    pub weights: Option<Arc<Vec<u32>>>,
    /// API tokens and their permissions.
    pub access: Arc<AccessTokens>,
    /// How long after an entry is applied until every node that has not seen it has lost its lease.
    pub lease_expiry_wait: Duration,
    /// Nodes whose disks are full.
    pub full: BTreeSet<NodeId>,
    /// Whether this node holds a live lease. This is only a hint. A call's permit is authoritative.
    pub lease_live: bool,
    /// Whether this node has held a lease since it started. If so, its access information was current at some
    /// point.
    pub had_lease: bool,
    /// Warnings for operators, for example that a single node has no redundancy.
    pub warnings: Vec<String>,
    /// Outcomes of the shard map changes that this node made in its last term as leader.
    pub move_counts: (Term, Arc<MoveCounters>),
    /// When this node last saw a new leader.
    pub elected: Option<Time>,
    /// When the cluster lost its leader, as far as this node knows.
    pub leaderless_since: Option<Time>,
    /// When each unreachable member became unreachable, as far as this node knows.
    pub unreachable_since: BTreeMap<NodeId, Time>,
}

/// The inputs, other than state, on which the decision to admit a workload's subscriber depends.
#[derive(Debug)]
pub struct SubscriptionBasis {
    activation: Option<u64>,
    invokers: Option<Arc<BTreeSet<String>>>,
    access: Arc<AccessTokens>,
}

impl SubscriptionBasis {
    /// Returns whether both have the same activation. Nothing else matters for an anonymous subscriber.
    pub fn has_same_activation(&self, other: &SubscriptionBasis) -> bool {
        self.activation == other.activation
    }
}

impl PartialEq for SubscriptionBasis {
    fn eq(&self, other: &SubscriptionBasis) -> bool {
        self.has_same_activation(other)
            && self.invokers == other.invokers
            && (Arc::ptr_eq(&self.access, &other.access) || self.access == other.access)
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub state: NodeState,
    /// The node's role in the Raft group.
    pub role: NodeRole,
    /// Display name. Empty for older builds.
    pub name: String,
    /// Client address, as host:port.
    pub http: String,
    /// Peer address, as host:port.
    pub peer: String,
    /// Gossip address, as host:port.
    pub gossip: String,
    /// Failure domain. A shard's replicas are placed in distinct zones.
    pub zone: String,
    /// Capacity, relative to the other nodes.
    pub capacity: u32,
    /// Labels that the node declares.
    pub labels: BTreeMap<String, String>,
    /// The reason for the quarantine, if the node is quarantined.
    pub quarantine: Option<String>,
    /// Required labels that the node lacks, formatted for display.
    pub missing_labels: Vec<String>,
    /// Whether the node is fully drained, with no shard, replica or vote left.
    pub drained: bool,
    /// Whether the leader or this node can reach the member. Live members must confirm deploys, and are asked
    /// for components.
    pub live: bool,
}

impl Member {
    /// Returns whether `host`, in lower case and without a port, is the member's name or one of its
    /// addresses.
    pub fn has_host(&self, host: &str) -> bool {
        let matches_host = |address: &str| {
            let name = address.rsplit_once(':').map_or(address, |(name, _)| name);
            name.trim_end_matches('.').eq_ignore_ascii_case(host)
        };
        [&self.http, &self.peer, &self.gossip].into_iter().any(|address| matches_host(address))
            || self.name.eq_ignore_ascii_case(host)
    }
}

/// One version of a deployed workload. [`View::workloads`] holds the current version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    /// The workload's name, which is also its key in [`View::workloads`].
    pub name: String,
    /// Version number. It increases with each deploy of the name, even across an undeploy, and goes back on a
    /// rollback.
    pub version: u64,
    /// Control log index of the last change to the version running on any shard. Never decreases.
    pub activation: u64,
    /// The component and its deploy options.
    pub spec: WorkloadSpec,
    /// The version that replaces this one on some shards.
    pub canary: Option<Canary>,
    /// Control log index of the deploy or restore that created this version.
    pub deployed_index: u64,
    /// Control log index at which this version became current.
    pub active_since_index: u64,
    /// All retained versions of the workload, in ascending order.
    pub retained: Vec<Arc<WorkloadVersion>>,
    /// Encrypted secrets, which only the workload's guests can read.
    pub secrets: Arc<WorkloadSecrets>,
}

/// Identifies the code and secrets that an instance was created with. A call cannot use an instance of
/// another revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkloadRevision {
    /// The version of the workload.
    pub version: u64,
    /// Index of the entry that created the version. A restore can bring back version numbers that were
    /// already used in this cluster.
    pub deployed_index: u64,
    /// Identifies the last change of the secrets.
    pub secrets_changed_index: u64,
}

/// A version that runs on some shards only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    /// The workload as it runs on the canary's shards.
    pub workload: Arc<Workload>,
    /// The requested share of all shards.
    pub share: CanaryShare,
    /// The canary's shards, in ascending order.
    pub shards: Vec<ShardId>,
}

/// The configured weigher and the result of its last run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WeigherView {
    /// Digest of the component, or of a built-in weigher's name.
    pub component: Digest,
    pub config: WeigherConfig,
    /// Control log index of the last weights that the weigher returned.
    pub last_run: Option<u64>,
    /// The error of the last run, if it failed.
    pub alarm: Option<String>,
}

impl Workload {
    /// Returns the workload names as this version's code sees them.
    pub fn names(&self) -> Names<'_> {
        Names::new(&self.name, &self.spec.links)
    }

    /// Builds a workload from its entry in the control state.
    pub fn from_control(
        name: &str,
        control_workload: &control::Workload,
        secrets: Arc<WorkloadSecrets>,
    ) -> Workload {
        let workload_at = |version: &WorkloadVersion, since| Workload {
            name: name.to_owned(),
            version: version.version,
            activation: control_workload.activation,
            spec: version.spec.clone(),
            canary: None,
            deployed_index: version.deployed,
            active_since_index: since,
            retained: Vec::new(),
            secrets: Arc::clone(&secrets),
        };
        let canary = control_workload.canary.as_ref().map(|canary| Canary {
            workload: Arc::new(workload_at(&canary.tried, canary.tried.deployed)),
            share: canary.share,
            shards: canary.shards.clone(),
        });
        Workload {
            canary,
            retained: control_workload.retained_versions(),
            ..workload_at(&control_workload.current, control_workload.since)
        }
    }

    /// Returns the revision of this workload's instances.
    pub fn revision(&self) -> WorkloadRevision {
        WorkloadRevision {
            version: self.version,
            deployed_index: self.deployed_index,
            secrets_changed_index: self.secrets.changed,
        }
    }

    /// Returns the version that runs on `shard`.
    pub fn on_shard(self: &Arc<Workload>, shard: ShardId) -> Arc<Workload> {
        match &self.canary {
            Some(canary) if canary.shards.binary_search(&shard).is_ok() => Arc::clone(&canary.workload),
            _ => Arc::clone(self),
        }
    }

    /// Returns whether a healthy instance is reused for the next call.
    pub fn reuses_instances(&self) -> bool {
        self.spec.http.as_ref().is_none_or(|http| http.reuse == InstanceReuse::Always)
    }

    /// Returns the JWT issuer that the current version or the canary requires.
    pub fn issuer(&self) -> Option<&str> {
        let canary = self.canary.as_ref().map(|canary| &*canary.workload);
        std::iter::once(self).chain(canary).find_map(|version| match &version.spec.callers {
            AuthMode::Jwt { issuer, .. } => Some(issuer.as_str()),
            _ => None,
        })
    }

    /// Whether this version runs calls of `method` as queries.
    pub fn is_read_only(&self, method: &str) -> bool {
        !self.streams() && self.spec.read_only.contains(method)
    }

    /// Whether request and response bodies are streamed.
    pub fn streams(&self) -> bool {
        self.spec.http.as_ref().is_some_and(|http| http.bodies == BodyMode::Streamed)
    }
}

impl View {
    /// Returns the current basis of subscriptions to a workload.
    pub fn subscription_basis(&self, workload: &str) -> SubscriptionBasis {
        let activation = self.workloads.get(workload).map(|found| found.activation);
        let invokers = self.invokers.get(workload).cloned();
        SubscriptionBasis { activation, invokers, access: Arc::clone(&self.access) }
    }

    /// Returns the origin of a workload's messages, which identifies its last restore. Returns 0 if it was
    /// never restored.
    pub fn origin_of(&self, workload: &str) -> u64 {
        let Some((number, backup)) = self.restores.last_for_workload(workload) else { return 0 };
        let first = backup.0.first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
        // Other clusters may restore the same backup, and this one may do so again.
        (first ^ number).max(1)
    }

    /// Returns whether workload `to` had its state deleted after `from` sent it a message, as defined by
    /// [`RestoreHistory::is_deleted_since`]. State that a restore put in its place accepts the message,
    /// because its marks record whether it was already delivered.
    pub fn is_deleted_since(&self, from: &str, to: &str, origin: u64, known_index: u64) -> bool {
        let restored = self.restores.last_for_workload(from).map(|(number, _)| number);
        let history = RestoreHistory { origin: self.origin_of(from), restored };
        !self.is_state_restored(to) && history.is_deleted_since(self.erasures.last(to), origin, known_index)
    }

    /// Returns whether a workload's current namespace was created by a restore, and not by a deletion.
    pub fn is_state_restored(&self, name: &str) -> bool {
        self.restores.last_for_workload(name).is_some_and(|(number, _)| number == self.erasures.last(name))
    }

    /// Copies workloads, weights, settings and tokens from the control state.
    pub fn update_from(&mut self, state: &ControlState) {
        let workload = |(name, control_workload): (&String, _)| {
            (
                name.clone(),
                Arc::new(Workload::from_control(name, control_workload, inherited::secrets(state, name))),
            )
        };
        self.workloads = state.workloads.iter().map(workload).collect();
        self.applications = state.applications.clone();
        // Current versions come last, so they win if an older build gave a host to two workloads.
        let canaries = self
            .workloads
            .values()
            .filter_map(|control_workload| Some(&control_workload.canary.as_ref()?.workload));
        let hosts = canaries.chain(self.workloads.values()).flat_map(|version| {
            version.spec.hosts.iter().map(move |host| (host.as_str().to_owned(), version.name.clone()))
        });
        self.hosts = hosts.collect();
        self.invokers.clear();
        for gateway in self.workloads.values() {
            for target in gateway.spec.invoked_workloads() {
                Arc::make_mut(self.invokers.entry(target.to_owned()).or_default())
                    .insert(gateway.name.clone());
            }
        }
        let labels = |name: &String| Some((name.clone(), state.exclusions.required_by(name)?.clone()));
        self.required_labels = state.workloads.keys().filter_map(labels).collect();
        self.undeployed_shard_functions = state.left_by.clone();
        self.undeployed_key_sources = state.keys_left_by.clone();
        self.undeployed_object_scoped = state.objects_left.clone();
        self.undeployed_rules = state.rules_left.clone();
        self.undeployed_pools = state.pools_left.clone();
        self.pools = state.pools.clone();
        self.reshard = state.admin_operations.reshard().cloned();
        self.last_reshard_step = state.last_reshard_step;
        self.movable = state.movable.keys().cloned().collect();
        let held_lock = |name: &String| Some((name.clone(), state.function_lock(name)?));
        self.function_locks = state.movable.keys().filter_map(held_lock).collect();
        self.paused = state.paused.clone();
        self.paused
            .extend(state.restores.staged().into_iter().flat_map(|restore| restore.names.keys().cloned()));
        self.fences = state.fences.clone();
        self.last_backup_unix_ms = state.last_backup_unix_ms;
        self.messages_retained_until = state.messages_retained_until();
        self.secrets = Arc::new(state.secrets.clone());
        self.erasures = Arc::new(state.erasures.clone());
        self.operations = state.admin_operations.clone();
        self.restores = state.restores.clone();
        self.weigher = state.weigher.as_ref().map(|weigher| WeigherView {
            component: weigher.component,
            config: state.weigher_config.clone(),
            last_run: (weigher.weights_since > 0).then_some(weigher.weights_since),
            alarm: weigher.alarm.clone(),
        });
        // Until a new weigher returns weights, those of the previous one apply.
        let has_weights = |weigher: &WeigherState| {
            weigher.weights_since > 0 || state.weights.iter().any(|weight| *weight != 1)
        };
        let weights = state.weigher.as_ref().filter(|weigher| has_weights(weigher));
        self.weights = weights.map(|_| Arc::new(state.weights.clone()));
        self.settings = state.settings.clone();
        self.access = Arc::new(state.access.clone());
        self.format_level = state.level();
        let leases = state.leases.ms().unwrap_or_else(|| LeaseBound::needed(&IMPLICIT_TIMING));
        self.lease_expiry_wait = add_drift_margin(Duration::from_millis(leases.into()));
    }

    /// Returns the scope of the state that an undeployed workload left behind.
    pub fn undeployed_scope(&self, name: &str) -> StateScope {
        if self.undeployed_object_scoped.contains(name) { StateScope::Object } else { StateScope::Shard }
    }

    /// Returns whether a workload's timers and incoming messages must wait.
    pub fn is_paused_or_fenced(&self, workload: &str) -> bool {
        self.paused.contains(workload) || self.fences.covers(workload) || self.reshard_of(workload).is_some()
    }

    /// Returns whether a pause or a fence holds a timer.
    pub fn holds_timer(&self, workload: &Workload, timer: &str) -> bool {
        match timer {
            _ if self.reshard_of(&workload.name).is_some() => true,
            RESTORING => false,
            // A paused workload serves calls. Their timeouts are in memory, and would be lost if they waited.
            WAKE_TIMER if workload.spec.resident => self.fences.covers(&workload.name),
            _ => self.is_paused_or_fenced(&workload.name),
        }
    }

    /// Returns the member with this hostname. A member's hostname serves its health checks, API and
    /// dashboard, and never a workload.
    pub fn member_with_host(&self, host: &str) -> Option<NodeId> {
        self.members.iter().find(|(_, member)| member.has_host(host)).map(|(node, _)| *node)
    }

    pub fn shard_count(&self) -> u32 {
        self.map.shard_count()
    }

    /// Returns the newest committed epoch of any shard, or 0 before the first map.
    pub fn epoch(&self) -> Epoch {
        self.map.newest_epoch()
    }

    /// Returns the routing information for a shard. `serving_epoch` is the result of
    /// [`ClusterClient::enter`](crate::cluster::ClusterClient::enter).
    pub fn shard(&self, shard: ShardId, serving_epoch: Option<Epoch>) -> ShardView {
        ShardView {
            local_node: self.this_node,
            owner: self.map.owner(shard),
            epoch: self.map.epoch(shard),
            handover: self.progress(shard),
            serving: serving_epoch,
            lease: if self.lease_live || serving_epoch.is_some() {
                LeaseStatus::Valid
            } else {
                LeaseStatus::Expired
            },
            leader: if self.leader.is_some() { LeaderStatus::Known } else { LeaderStatus::Unknown },
        }
    }

    /// Returns the progress of the shard's latest change. An unreachable owner is about to lose the shard, so
    /// it counts as a change in progress: a call sent there would hang, with an unknown outcome.
    fn progress(&self, shard: ShardId) -> HandoverStatus {
        if let Some(progress) = self.unsettled.get(&shard) {
            return *progress;
        }
        if self.has_unreachable_owner(shard) { HandoverStatus::Resharding } else { HandoverStatus::Settled }
    }

    fn has_unreachable_owner(&self, shard: ShardId) -> bool {
        let owner = self.map.owner(shard).filter(|owner| *owner != self.this_node);
        owner.and_then(|owner| self.members.get(&owner)).is_some_and(|member| !member.live)
    }

    /// Whether a failure, as opposed to a planned handover, keeps the shard from being served.
    pub fn is_down(&self, shard: ShardId) -> bool {
        self.unsettled.get(&shard) == Some(&HandoverStatus::Unavailable) || self.has_unreachable_owner(shard)
    }

    /// Returns whether another live node has free disk space.
    pub fn has_space_elsewhere(&self) -> bool {
        self.live_nodes().any(|node| node != self.this_node && !self.full.contains(&node))
    }

    /// Whether this node's disk is full.
    pub fn is_local_disk_full(&self) -> bool {
        self.full.contains(&self.this_node)
    }

    /// Whether the node is up.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.live)
    }

    /// Returns the live nodes, including this one, in ID order.
    pub fn live_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|(_, member)| member.live).map(|(node, _)| *node)
    }

    /// Returns the members that may have served calls, but are unreachable now.
    pub fn unreachable_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_unreachable = |member: &Member| !member.live && member.state != NodeState::Pending;
        self.members.iter().filter(move |(_, member)| is_unreachable(member)).map(|(node, _)| *node)
    }
}
