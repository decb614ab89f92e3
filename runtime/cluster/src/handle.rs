//! The server's interface to the cluster layer of a running node.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use shardloom_protocol::peer::HealingReport;
use shardloom_sharding::ids::{ClusterId, NodeId, ShardId};
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder,
};
use shardloom_store::{DataDir, DiskSpace, Wal, WalStats};
use shardloom_transport::{JoinToken, TrafficStats};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::ClusterError;
use crate::control_log::builds::BuildFetcher;
use crate::control_log::limits::ControlUsage;
use crate::control_log::writer::{ControlWriter, WriteError};
use crate::formats::OutdatedSignal;
use crate::gossip::Gossip;
use crate::leadership::status::StatusCell;
use crate::membership::admission::JoinTokenTracker;
use crate::membership::invitation::{CreateTokenError, create_join_token};
use crate::nodes::peers::Peers;
use crate::raft::{Raft, SharedAppliedState};
use crate::service::PeerServer;
use crate::shards::log_ends::LogEnds;
use crate::shards::serving::ServingTable;
use crate::shards::shell::ShellMessage;
use crate::shards::state::{BacklogStats, FlushStats, ServedStates, StoreStats};
use crate::voting::step_down::{LeadershipTransfer, StepDownError};
use shardloom_control::{Author, ControlCommand, ControlReply};

/// The cluster layer of a running node. Dropping it aborts its tasks, like a crash. [`Cluster::close`] shuts
/// down gracefully.
pub struct Cluster {
    pub(crate) me: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) dir: DataDir,
    pub(crate) wal: Wal,
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<SharedAppliedState>,
    pub(crate) builds: Arc<BuildFetcher>,
    pub(crate) outdated: Arc<OutdatedSignal>,
    pub(crate) serving: Arc<ServingTable>,
    pub(crate) states: Arc<ServedStates>,
    pub(crate) log_ends: LogEnds,
    pub(crate) status: Arc<StatusCell>,
    pub(crate) space: DiskSpace,
    pub(crate) writer: ControlWriter,
    pub(crate) tokens: Arc<JoinTokenTracker>,
    pub(crate) step_down: LeadershipTransfer,
    pub(crate) peers: Arc<Peers>,
    pub(crate) shell: mpsc::Sender<ShellMessage>,
    pub(crate) server: Arc<OnceLock<Arc<dyn PeerServer>>>,
    pub(crate) gossip: Gossip,
    pub(crate) tasks: JoinSet<Result<(), ClusterError>>,
}

/// A handle to a [`Cluster`] that is cheap to clone and usable from any request.
#[derive(Clone)]
pub struct ClusterHandle {
    me: NodeId,
    cluster: ClusterId,
    wal: Wal,
    applied: Arc<SharedAppliedState>,
    builds: Arc<BuildFetcher>,
    serving: Arc<ServingTable>,
    states: Arc<ServedStates>,
    log_ends: LogEnds,
    status: Arc<StatusCell>,
    space: DiskSpace,
    writer: ControlWriter,
    tokens: Arc<JoinTokenTracker>,
    step_down: LeadershipTransfer,
    peers: Arc<Peers>,
    shell: mpsc::Sender<ShellMessage>,
}

/// A node's disk and network statistics since startup, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct ClusterStats {
    pub wal: WalStats,
    /// Flushes of shard state to the database.
    pub flushes: FlushStats,
    /// Writes that are waiting for a flush.
    pub backlog: BacklogStats,
    /// The storage engine for shard state.
    pub store: StoreStats,
    /// The size of the control state.
    pub control: ControlUsage,
    /// Traffic between this node and its peers.
    pub traffic: TrafficStats,
}

impl ClusterHandle {
    pub fn me(&self) -> NodeId {
        self.me
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the applied control state.
    pub fn applied(&self) -> &Arc<SharedAppliedState> {
        &self.applied
    }

    pub fn builds(&self) -> &BuildFetcher {
        &self.builds
    }

    /// Returns the table of shards that this node serves.
    pub fn serving(&self) -> &Arc<ServingTable> {
        &self.serving
    }

    /// Returns the states of the shards that this node serves.
    pub fn states(&self) -> &Arc<ServedStates> {
        &self.states
    }

    /// Returns a handle to the shard logs on this node's disk, which reports their end positions and the
    /// damaged shards.
    pub fn log_ends(&self) -> &LogEnds {
        &self.log_ends
    }

    /// Returns this node's view of the cluster status.
    pub fn status(&self) -> &Arc<StatusCell> {
        &self.status
    }

    /// Returns the free space monitor for this node's disk.
    pub fn space(&self) -> &DiskSpace {
        &self.space
    }

    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub fn stats(&self) -> ClusterStats {
        ClusterStats {
            wal: self.wal.stats(),
            flushes: self.states.flush_stats(),
            backlog: self.states.backlog_stats(),
            store: self.log_ends.store_stats(),
            control: self.writer.quota().usage(),
            traffic: self.peers.net().traffic(),
        }
    }

    /// Returns the voters in the committed membership.
    pub fn voters(&self) -> Vec<NodeId> {
        self.applied.read().membership.membership().voter_ids().collect()
    }

    /// Writes to the control log. See [`ControlWriter::write`].
    pub async fn write(&self, command: ControlCommand) -> Result<ControlReply, WriteError> {
        self.writer.write(command).await
    }

    /// Creates a join token that is valid for `lifetime`, in whole seconds. Only the digest of its secret is
    /// stored.
    pub async fn create_token(
        &self,
        author: Author,
        lifetime: Duration,
    ) -> Result<JoinToken, CreateTokenError> {
        create_join_token(&self.writer, &self.applied, &self.tokens, author, lifetime).await
    }

    /// Previews the leader's plan for the current or a hypothetical situation. Fails if this node is not the
    /// leader or the hypothesis is invalid.
    pub async fn plan(&self, request: PreviewRequest) -> Result<PlanPreview, PlanRejection> {
        let (reply, response) = oneshot::channel();
        // The shell is gone only when the node is shutting down.
        let _ = self.shell.send(ShellMessage::Plan(Box::new(request), reply)).await;
        response.await.unwrap_or(Err(PlanRejection::NotLeader))
    }

    /// Executes a plan. Fails if this node is not the leader, or if the plan is unknown or does not apply.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the plan may still be executed.
    pub async fn execute_plan(&self, order: RebalanceOrder) -> Result<AcceptedPlan, PlanRejection> {
        let (reply, response) = oneshot::channel();
        let _ = self.shell.send(ShellMessage::Execute(order, reply)).await;
        response.await.unwrap_or(Err(PlanRejection::NotLeader))
    }

    /// Passes the size of each shard's state to the planner, in bytes and in shard order. Returns whether
    /// this node is the leader and now knows enough sizes to balance replicas.
    pub async fn report_sizes(&self, sizes: Vec<Option<u64>>) -> bool {
        let (reply, response) = oneshot::channel();
        // The shell is gone only when the node is shutting down.
        let _ = self.shell.send(ShellMessage::Sizes(sizes, reply)).await;
        response.await.unwrap_or(false)
    }

    /// Reports the problems known to this node that will not heal automatically.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn healing_report(&self) -> HealingReport {
        let (reply, response) = oneshot::channel();
        // The shell is gone only when the node is shutting down.
        let _ = self.shell.send(ShellMessage::Healing(reply)).await;
        response.await.unwrap_or_default()
    }

    /// Makes the leader step down, and returns the new leader. Fails if there is no leader or no possible
    /// successor.
    pub async fn step_down(&self) -> Result<NodeId, StepDownError> {
        let step_down = self.step_down.clone();
        let mut task = JoinSet::new();
        task.spawn(async move { step_down.step_down().await });
        match task.join_next().await {
            Some(Ok(result)) => result,
            _ => Err(StepDownError::NoLeader),
        }
    }
}

impl Cluster {
    pub fn handle(&self) -> ClusterHandle {
        ClusterHandle {
            me: self.me,
            cluster: self.cluster,
            wal: self.wal.clone(),
            applied: self.applied.clone(),
            builds: self.builds.clone(),
            serving: self.serving.clone(),
            states: self.states.clone(),
            log_ends: self.log_ends.clone(),
            status: self.status.clone(),
            space: self.space.clone(),
            writer: self.writer.clone(),
            tokens: self.tokens.clone(),
            step_down: self.step_down.clone(),
            peers: self.peers.clone(),
            shell: self.shell.clone(),
        }
    }

    pub fn dir(&self) -> &DataDir {
        &self.dir
    }

    /// Registers the handler for requests from other nodes' servers. Only the first call has an effect.
    pub fn serve(&self, server: Arc<dyn PeerServer>) {
        let _ = self.server.set(server);
    }

    /// Completes on a fatal error. A write-ahead log failure or an outdated build takes precedence over the
    /// error that surfaced first.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn failed(&mut self) -> ClusterError {
        let error = self.first_failure().await;
        if let Some(newer) = self.outdated.get() {
            return newer.into();
        }
        self.wal.failure().map_or(error, ClusterError::Wal)
    }

    async fn first_failure(&mut self) -> ClusterError {
        loop {
            match self.tasks.join_next().await {
                Some(Ok(Err(error))) => return error,
                Some(Ok(Ok(()))) => {}
                Some(Err(error)) => return ClusterError::Raft { reason: error.to_string() },
                None => std::future::pending().await,
            }
        }
    }

    /// Hands over this node's shards, its vote if the others need it, and then its leadership. Shards that
    /// remain after `wait` fail over when the lease expires. So does leadership, if no node takes it within a
    /// second `wait`.
    ///
    /// # Cancel safety
    ///
    /// Completed handovers are not undone.
    pub async fn leave(&self, wait: Duration) {
        let deadline = Instant::now() + wait;
        if !self.status.is_any_reachable(&self.other_members()).await {
            tracing::info!("skipping the handover, because no other member is reachable");
            return;
        }
        // The shell is gone only if the node has failed. The core repeats the request to each new leader.
        let _ = self.shell.send(ShellMessage::Leave).await;
        tokio::join!(self.hand_shards_over(deadline), self.step_down.give_up_vote(deadline));
        match tokio::time::timeout(wait, self.step_down.give_up_leadership()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "cannot transfer leadership"),
            Err(_) => tracing::info!("leadership transfer timed out"),
        }
    }

    async fn hand_shards_over(&self, deadline: Instant) {
        let mut changes = self.serving.changed();
        while self.owns_shards() {
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                tracing::info!(
                    "shard handover timed out; the remaining shards will fail over when the lease expires"
                );
                return;
            }
        }
    }

    fn other_members(&self) -> BTreeSet<NodeId> {
        let applied = self.applied.read();
        let members = applied.control.iter().flat_map(|state| state.members.keys());
        members.copied().filter(|node| *node != self.me).collect()
    }

    fn owns_shards(&self) -> bool {
        let applied = self.applied.read();
        let Some(state) = &applied.control else { return false };
        let map = state.shards.committed();
        map.owned(self.me) > 0 || (0..map.shard_count()).any(|s| self.serving.serving(ShardId(s)).is_some())
    }

    /// Shuts down gracefully. Afterwards no calls are served, and all writes are on disk.
    pub async fn close(mut self) {
        self.tasks.shutdown().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        self.gossip.close().await;
        self.peers.net().close().await;
        let wal = self.wal.clone();
        let close_result = tokio::task::spawn_blocking(move || wal.close()).await;
        if let Ok(Err(error)) = close_result {
            tracing::warn!(%error, "write-ahead log did not close cleanly");
        }
    }
}
