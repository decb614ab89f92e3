//! State shared by the parts of a running node: the [`NodeServer`] and its bookkeeping structures.

pub mod admin_address;
pub mod audited_reads;
pub(crate) mod backup_reads;
pub mod certificate_expiry;
pub(crate) mod component_readiness;
mod content_tags;
pub(crate) mod database_exports;
pub mod event_times;
pub mod readiness_probes;
pub mod record_times;
pub mod shutdown;
pub mod subscriber_limits;
pub mod subscriptions;
pub mod wait_list;
pub mod workload_locks;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shardloom_host::Host;
use shardloom_protocol::peer::rpc::Rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::admin_address::AdminAddress;
use self::audited_reads::AuditedReads;
use self::backup_reads::BackupReads;
use self::certificate_expiry::CertificateExpiry;
use self::component_readiness::ComponentReadiness;
use self::content_tags::ContentTags;
use self::database_exports::DatabaseExports;
use self::event_times::EventTimes;
use self::readiness_probes::ReadinessProbes;
use self::shutdown::Shutdown;
use self::subscriptions::FeedSubscribers;
use self::workload_locks::WorkloadLocks;
use shardloom::admission::Admission;
use shardloom::calls::gateways::Gateways;
use shardloom::calls::load_reports::LoadReporter;
use shardloom::calls::router::{CallRouter, relays};
use shardloom::cluster::ClusterClient;
use shardloom::cluster::clock_skew::ClockSkewMonitor;
use shardloom::cluster::peers::{RpcError, decode_reply};
use shardloom::config::HttpConfig;
use shardloom::config::limits::{Limits, Timings};
use shardloom::guests::GuestRuntime;
use shardloom::problem::{Code, Problem};
use shardloom::telemetry::metrics::Metrics;
use shardloom::view::View;

/// Maximum number of concurrent uploads. Each is held entirely in memory until it is admitted.
const UPLOADS_MAX: usize = 4;

/// Maximum number of clients streaming cluster events. Each holds a connection and is woken by every change.
const EVENT_STREAMS_MAX: usize = 64;

/// Interval between checks of whether all load balancers have noticed the shutdown.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A node's server. Shard ownership is tracked by the [`ClusterClient`], not here.
///
/// The creator must run [`NodeServer::serve`] for clients and
/// [`background_tasks::run`](crate::node::background_tasks::run) for background work, each in its own task,
/// and pass peer requests to [`NodeServer::handle_peer`].
pub struct NodeServer {
    pub cluster: Arc<ClusterClient>,
    /// Loaded components.
    pub guests: Arc<GuestRuntime>,
    /// Routes calls to their shards.
    pub router: CallRouter,
    pub gateways: Arc<Gateways>,
    /// Feed subscriptions of this node's clients.
    pub subscriptions: FeedSubscribers,
    /// HTTP settings, set before the first client is accepted.
    pub http: OnceLock<HttpConfig>,
    /// Clients that probe the node's readiness.
    pub probes: ReadinessProbes,
    /// The dashboard's address.
    pub admin: AdminAddress,
    /// Admission control for client calls.
    pub admission: Admission,
    /// Metrics, which the cluster layer also records into.
    pub metrics: Arc<Metrics>,
    /// Limits on the resources that the node uses at once.
    pub limits: Limits,
    /// Deadlines and intervals.
    pub timings: Timings,
    pub(crate) uploads: Semaphore,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) workload_locks: WorkloadLocks,
    pub(crate) backup_reads: BackupReads,
    pub(crate) content_tags: ContentTags,
    pub(crate) database_exports: DatabaseExports,
    pub(crate) event_times: EventTimes,
    pub(crate) audited_reads: AuditedReads,
    pub(crate) clocks: ClockSkewMonitor,
    pub(crate) certificate: Arc<CertificateExpiry>,
    pub(crate) shutdown: Shutdown,
    component_readiness: Mutex<ComponentReadiness>,
    /// Multi-step admin operations. They run to completion even if the client disconnects.
    admin_tasks: TaskTracker,
}

impl NodeServer {
    /// Creates a server that is not listening yet.
    pub fn new(
        cluster: Arc<ClusterClient>,
        host: Host,
        metrics: Arc<Metrics>,
        limits: Limits,
        timings: Timings,
    ) -> Arc<NodeServer> {
        let guests =
            Arc::new(GuestRuntime::new(host, Arc::clone(&cluster), limits.outgoing_requests() as usize));
        let router = CallRouter::new(
            Arc::clone(&cluster),
            Arc::clone(&guests),
            Arc::clone(&metrics),
            &limits,
            TaskTracker::new(),
        );
        let admission = Admission::new(Arc::clone(&router.limiter));
        Arc::new(NodeServer {
            gateways: Gateways::new(Arc::clone(&cluster), Arc::clone(&guests), Arc::clone(&metrics), &limits),
            cluster,
            guests,
            router,
            subscriptions: FeedSubscribers::new(limits.followers_max),
            http: OnceLock::new(),
            probes: ReadinessProbes::default(),
            admin: AdminAddress::default(),
            admission,
            metrics,
            limits,
            timings,
            uploads: Semaphore::new(UPLOADS_MAX),
            event_streams: Arc::new(Semaphore::new(EVENT_STREAMS_MAX)),
            workload_locks: WorkloadLocks::default(),
            backup_reads: BackupReads::default(),
            content_tags: ContentTags::default(),
            database_exports: DatabaseExports::default(),
            event_times: EventTimes::default(),
            audited_reads: AuditedReads::default(),
            clocks: ClockSkewMonitor::default(),
            certificate: Arc::default(),
            shutdown: Shutdown::default(),
            component_readiness: Mutex::default(),
            admin_tasks: TaskTracker::new(),
        })
    }

    pub fn load_reporter<'a>(&'a self, view: &'a View) -> LoadReporter<'a> {
        LoadReporter {
            cluster: &self.cluster,
            slots: self.router.started_slots(),
            gateways: &self.gateways.load,
            view,
        }
    }

    /// Runs a multi-step change to completion even if its client disconnects, because a partial change is
    /// worse than none.
    pub(crate) async fn run_to_completion<T: Send + 'static>(
        &self,
        steps: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<T, Problem> {
        let join_result = self.admin_tasks.spawn(steps).await;
        join_result.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }

    /// Like [`ClusterClient::rpc`], but takes the same path as calls, through a relay if necessary.
    pub(crate) async fn rpc_with_relay<R: Rpc>(
        &self,
        node: NodeId,
        class: TrafficClass,
        request: R,
        deadline: tokio::time::Instant,
    ) -> Result<R::Reply, RpcError> {
        let body = request.into_request().encode()?;
        let reply = self.router.relays.request(&self.cluster, node, class, body, deadline).await?;
        decode_reply::<R>(&reply).map_err(relays::restore_error)
    }

    /// Marks the node as not ready, and asks clients to go elsewhere in every reply. The node keeps serving,
    /// so handovers can proceed. Call [`NodeServer::shut_down`] next.
    pub fn begin_shutdown(&self) {
        self.shutdown.drain.cancel();
    }

    /// Waits up to `timings.drain_ms` for all probing load balancers to notice the shutdown. Until they do,
    /// they keep sending requests here, including on new connections.
    pub async fn wait_for_load_balancers(&self) {
        let deadline = Instant::now() + Duration::from_millis(self.timings.drain_ms);
        while Instant::now() < deadline && !self.probes.all_notified(Instant::now()) {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Stops accepting connections, closes idle ones, and waits up to `wait_max` for [`NodeServer::serve`] to
    /// return, which it does once all calls in flight are answered.
    pub async fn shut_down(&self, wait_max: Duration) {
        self.begin_shutdown();
        self.shutdown.close.cancel();
        self.gateways.tasks.close();
        let finished = async {
            self.shutdown.done.cancelled().await;
            self.gateways.tasks.wait().await;
        };
        let _ = tokio::time::timeout(wait_max, finished).await;
        let requests = self.gateways.tasks.len();
        if requests > 0 {
            tracing::warn!(
                requests,
                "cancelling gateway requests or their background tasks (`timings.shutdown_ms`)"
            );
        }
    }

    /// Returns whether [`NodeServer::begin_shutdown`] was called.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.drain.is_cancelled()
    }

    /// Returns whether the node has compiled the deployed workloads, as far as any node has. This takes a
    /// while after an upgrade.
    pub fn has_components(&self) -> bool {
        self.component_readiness().unready_reason().is_none()
    }

    pub(crate) fn component_readiness(&self) -> ComponentReadiness {
        *self.component_readiness.lock()
    }

    pub(crate) fn set_component_readiness(&self, readiness: ComponentReadiness) {
        *self.component_readiness.lock() = readiness;
    }

    /// Returns the timeout for a deploy or upload, including compilation on all nodes.
    pub(crate) fn deploy_deadline(&self) -> Duration {
        Duration::from_millis(self.timings.deploy_confirm_ms)
    }

    /// Returns a token that is cancelled by [`NodeServer::begin_shutdown`].
    pub(crate) fn drain_token(&self) -> &CancellationToken {
        &self.shutdown.drain
    }

    /// Returns a token that is cancelled by [`NodeServer::shut_down`].
    pub(crate) fn close_token(&self) -> &CancellationToken {
        &self.shutdown.close
    }
}
