//! The server's interface to its cluster: call permits, shard state, peers and the control log.
//!
//! Everything goes through one [`ClusterClient`], whose methods are grouped by topic:
//!
//! | module | provides |
//! |---|---|
//! | this one | the [`View`], permits, plans |
//! | [`state`], [`frozen`], [`workload_state`] | a shard's rows, as calls, backups and guests see them |
//! | [`peers`] | requests and streams to other nodes |
//! | [`control_log`], [`history`] | control log writes and history |
//! | [`builds`] | the members' builds and the format level |
//! | [`time`], [`clock_skew`] | cluster time and wall clock skew |
//! | [`tolerance`] | the failures that the cluster survives |

pub mod builds;
pub mod clock_skew;
pub mod control_log;
pub mod coverage;
pub mod frozen;
pub mod history;
pub mod peers;
pub mod state;
pub mod time;
pub mod tolerance;
pub mod workload_state;

use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_cluster::ClusterHandle;
use shardloom_cluster::certificates::CertificateReport;
use shardloom_cluster::shards::long_calls::LongCalls;
use shardloom_cluster::shards::serving::{CallPermit, NotServing};
use shardloom_protocol::peer::{HealingReport, LogEnds};
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder, TotalProgress,
};
use tokio::sync::watch;
use tokio::time::Instant;

use self::state::ShardState;
use crate::view::{View, capture};

/// The server's handle to the cluster that its node belongs to.
pub struct ClusterClient {
    handle: ClusterHandle,
    changed: watch::Receiver<u64>,
    /// The HTTP address that this process advertises.
    http_address: Option<String>,
    /// The cached view, and the change count at which it was captured.
    view: Mutex<(u64, Arc<View>)>,
}

impl ClusterClient {
    /// The node must already have applied its cluster's bootstrap entry.
    pub fn new(handle: ClusterHandle, http_address: Option<String>) -> ClusterClient {
        let view_changes = handle.serving().changed();
        let generation = *view_changes.borrow();
        let view = Arc::new(capture::snapshot(&handle, http_address.as_deref(), None));
        ClusterClient { handle, http_address, changed: view_changes, view: Mutex::new((generation, view)) }
    }

    /// Returns the applied control state and this node's status. Every request calls this.
    pub fn view(&self) -> Arc<View> {
        let now = *self.changed.borrow();
        let mut view = self.view.lock();
        if view.0 != now {
            // The count was read first, so a concurrent change causes a new capture next time.
            *view =
                (now, Arc::new(capture::snapshot(&self.handle, self.http_address.as_deref(), Some(&view.1))));
        }
        view.1.clone()
    }

    /// Returns a counter that increases whenever the view or the result of [`ClusterClient::enter`] changes.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.clone()
    }

    /// Returns the first view that satisfies `predicate`, or the latest one at `deadline`.
    pub async fn view_when(&self, predicate: impl Fn(&View) -> bool, deadline: Instant) -> Arc<View> {
        let view = self.view();
        if predicate(&view) {
            return view;
        }
        let mut view_changes = self.changed();
        loop {
            view_changes.mark_unchanged();
            let view = self.view();
            if predicate(&view)
                || !matches!(tokio::time::timeout_at(deadline, view_changes.changed()).await, Ok(Ok(())))
            {
                return view;
            }
        }
    }

    /// Completes when the view satisfies `predicate`, which is never once the cluster layer has stopped.
    pub async fn wait_for(&self, predicate: impl Fn(&View) -> bool) {
        let mut view_changes = self.changed();
        view_changes.mark_unchanged();
        while !predicate(&self.view()) {
            if view_changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Requests a permit to run one call on a shard. The call counts as in flight until the permit is
    /// dropped.
    pub fn enter(&self, shard: ShardId) -> Result<CallPermit, NotServing> {
        self.handle.serving().enter(shard)
    }

    /// Returns the calls that planned changes wait for.
    pub fn long_calls(&self) -> &LongCalls {
        self.handle.serving().long_calls()
    }

    /// Returns whether this node can write `bytes` without making its disk full.
    pub async fn has_space_for(&self, bytes: u64) -> bool {
        let space = self.handle.space().clone();
        tokio::task::spawn_blocking(move || space.has_space_for(bytes)).await.unwrap_or(false)
    }

    /// Returns the epoch in which this node serves a shard, for readers that run no call.
    pub fn serving_epoch(&self, shard: ShardId) -> Option<Epoch> {
        self.handle.serving().accepting_epoch(shard)
    }

    /// Returns a shard's state, addressed by workload name, or `None` unless this node serves it in exactly
    /// this epoch.
    pub fn state(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<ShardState>> {
        let served_state = self.handle.states().open(shard, epoch)?;
        Some(Arc::new(ShardState::by_names(served_state, &self.view().erasures)))
    }

    /// Like [`ClusterClient::state`], but for the workloads that are being restored in `view`, it has the
    /// rows that the restore has written.
    pub fn restored_state(&self, view: &View, shard: ShardId, epoch: Epoch) -> Option<Arc<ShardState>> {
        let erasures = Arc::new(view.restores.switch((*view.erasures).clone()));
        Some(Arc::new(ShardState::by_names(self.handle.states().open(shard, epoch)?, &erasures)))
    }

    /// Like [`ClusterClient::state`], but addressed by [namespace](shardloom_control::Erasures), and
    /// including the rows of deleted states.
    pub fn state_by_namespace(&self, shard: ShardId, epoch: Epoch) -> Option<Arc<ShardState>> {
        Some(Arc::new(ShardState::by_namespaces(self.handle.states().open(shard, epoch)?)))
    }

    /// Returns the ends of this node's logs for these shards, whether or not it owns them. The error is a
    /// human-readable message.
    pub async fn log_ends(&self, shards: Vec<ShardId>) -> Result<LogEnds, String> {
        let log_ends = self.handle.log_ends();
        let tails = log_ends.read(shards).await.map_err(|error| error.to_string())?;
        Ok(LogEnds { disk: log_ends.disk(), tails })
    }

    /// Returns this node, and the shards whose state is damaged on its disk.
    pub fn damaged_shards(&self) -> (NodeId, Vec<ShardId>) {
        (self.handle.me(), self.handle.log_ends().damaged())
    }

    /// Previews a plan. Fails if this node is not the leader, or the request's assumptions are impossible.
    pub async fn plan(&self, request: PreviewRequest) -> Result<PlanPreview, PlanRejection> {
        self.handle.plan(request).await
    }

    /// Executes a plan. Fails without changing anything if this node is not the leader, or the plan is
    /// unknown or no longer applies.
    pub async fn execute_plan(&self, order: RebalanceOrder) -> Result<AcceptedPlan, PlanRejection> {
        self.handle.execute_plan(order).await
    }

    /// Passes the size of each shard's state to the planner. Returns whether this node is the leader and now
    /// knows enough sizes to balance replicas.
    pub async fn report_sizes(&self, sizes: Vec<Option<u64>>) -> bool {
        self.handle.report_sizes(sizes).await
    }

    /// Reports that a member cannot run the deployed workloads. If this node is or becomes the leader, it
    /// assigns that member no shards for a few seconds.
    pub fn report_compiling(&self, node: NodeId) {
        self.handle.status().record_compiling(node, shardloom_cluster::clock::now());
    }

    /// Returns the progress of all moves, if this node is the leader and there are any.
    pub fn total_progress(&self) -> Option<TotalProgress> {
        let view = self.view();
        self.handle.status().total_progress().filter(|_| view.leader == Some(view.this_node))
    }

    /// Returns the problems that this node sees and that do not heal by themselves.
    pub async fn healing(&self) -> HealingReport {
        self.handle.healing_report().await
    }

    /// Returns this node's storage and network statistics.
    pub fn figures(&self) -> shardloom_cluster::ClusterStats {
        self.handle.stats()
    }

    /// Returns the nodes' certificates and any rotation in progress.
    pub fn certificates(&self) -> CertificateReport {
        self.handle.certificates()
    }
}
