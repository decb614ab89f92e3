//! What the parts of a running node share: the [`NodeServer`], and the small books that it keeps for them.

pub mod admin_address;
pub mod audited_reads;
pub(crate) mod backup_reads;
pub mod certificate_end;
pub mod event_times;
pub mod followed_objects;
pub mod readiness_probes;
pub mod record_times;
pub mod shutdown;
pub mod workload_locks;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use shardloom_host::Host;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::admin_address::AdminAddress;
use self::audited_reads::AuditedReads;
use self::backup_reads::BackupReads;
use self::certificate_end::CertificateEnd;
use self::event_times::EventTimes;
use self::followed_objects::Followed;
use self::readiness_probes::ReadinessProbes;
use self::shutdown::Shutdown;
use self::workload_locks::WorkloadLocks;
use crate::admission::Admission;
use crate::calls::router::CallRouter;
use crate::cluster::ClusterClient;
use crate::cluster::clock_skew::Clocks;
use crate::config::HttpConfig;
use crate::config::limits::{Limits, Timings};
use crate::guests::Guests;
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;

/// Uploads that a node takes at once: each is held in memory whole until it is admitted.
const UPLOADS_MAX: usize = 4;

/// Clients that follow the events of a node at once: each is a connection, and is woken by every change.
const EVENT_STREAMS_MAX: usize = 64;

/// How often to look whether all balancers know that the node is about to end.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A node's server. It decides nothing about who owns what: the [`ClusterClient`] knows.
///
/// Whoever makes one runs, each in a task of its own: [`NodeServer::serve`] for clients and
/// [`chores::run`](crate::node::chores::run) for what must be done now and then; and passes what peers send
/// to [`NodeServer::handle_peer`].
pub struct NodeServer {
    /// The cluster.
    pub cluster: Arc<ClusterClient>,
    /// The components.
    pub guests: Arc<Guests>,
    /// The way of a call.
    pub router: CallRouter,
    /// What its clients follow.
    pub followed: Followed,
    /// How clients are met; set before any is.
    pub http: OnceLock<HttpConfig>,
    /// Who asks whether the node is ready.
    pub probes: ReadinessProbes,
    /// Where people find the page.
    pub admin: AdminAddress,
    /// Whether a client's call is taken.
    pub admission: Admission,
    /// Counts; the cluster's shells observe into it too.
    pub metrics: Arc<Metrics>,
    /// Sizes and counts that bound what the node holds at once.
    pub limits: Limits,
    /// Deadlines and intervals.
    pub timings: Timings,
    pub(crate) uploads: Semaphore,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) workload_locks: WorkloadLocks,
    pub(crate) backup_reads: BackupReads,
    pub(crate) event_times: EventTimes,
    pub(crate) audited_reads: AuditedReads,
    pub(crate) clocks: Clocks,
    pub(crate) certificate: Arc<CertificateEnd>,
    pub(crate) shutdown: Shutdown,
    has_components: AtomicBool,
    /// Changes of several steps, which go on where their clients have gone.
    begun: TaskTracker,
}

impl NodeServer {
    /// A server that nobody can reach yet.
    pub fn new(
        cluster: Arc<ClusterClient>,
        host: Host,
        metrics: Arc<Metrics>,
        limits: Limits,
        timings: Timings,
    ) -> Arc<NodeServer> {
        let guests = Arc::new(Guests::new(host, Arc::clone(&cluster)));
        let router = CallRouter::new(
            Arc::clone(&cluster),
            Arc::clone(&guests),
            Arc::clone(&metrics),
            &limits,
            TaskTracker::new(),
        );
        let admission = Admission::new(Arc::clone(&router.bounds));
        Arc::new(NodeServer {
            cluster,
            guests,
            router,
            followed: Followed::new(limits.followers_max),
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
            event_times: EventTimes::default(),
            audited_reads: AuditedReads::default(),
            clocks: Clocks::default(),
            certificate: Arc::default(),
            shutdown: Shutdown::default(),
            has_components: AtomicBool::new(false),
            begun: TaskTracker::new(),
        })
    }

    /// Carries out all steps of a change, whether its client waits for the end or not: half of one is worse
    /// than none.
    ///
    /// # Errors
    /// As the steps.
    pub(crate) async fn see_through<T: Send + 'static>(
        &self,
        steps: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<T, Problem> {
        let ended = self.begun.spawn(steps).await;
        ended.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }

    /// Says from now on that the node is not ready, and asks clients to go elsewhere with each reply. It
    /// still answers, so that a hand-over can go on meanwhile; [`NodeServer::finish`] comes next.
    pub fn begin_shutdown(&self) {
        self.shutdown.leave.cancel();
    }

    /// Waits until all load balancers that ask for it know that the node is about to end, at most
    /// `timings.drain_ms`. Until then they send requests here, on new connections, too.
    pub async fn let_balancers_know(&self) {
        let until = Instant::now() + Duration::from_millis(self.timings.drain_ms);
        while Instant::now() < until && !self.probes.know(Instant::now()) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Takes no new connection any more, closes idle ones, and lets [`NodeServer::serve`] end when the calls
    /// under way have been answered. Waits for that, at most `wait_max`.
    pub async fn finish(&self, wait_max: Duration) {
        self.begin_shutdown();
        self.shutdown.close.cancel();
        let _ = tokio::time::timeout(wait_max, self.shutdown.done.cancelled()).await;
    }

    /// Whether [`NodeServer::begin_shutdown`] was called.
    pub fn is_ending(&self) -> bool {
        self.shutdown.leave.is_cancelled()
    }

    /// Whether what was deployed when the node came has been compiled, as far as it can be: after an upgrade
    /// that takes a while.
    pub fn has_components(&self) -> bool {
        self.has_components.load(Ordering::Relaxed)
    }

    pub(crate) fn note_components(&self) {
        self.has_components.store(true, Ordering::Relaxed);
    }

    /// How long a deploy or an upload may take, compilations on all nodes included.
    pub(crate) fn deploy_deadline(&self) -> Duration {
        Duration::from_millis(self.timings.deploy_confirm_ms)
    }

    /// Ends when [`NodeServer::begin_shutdown`] is called.
    pub(crate) fn leaving(&self) -> &CancellationToken {
        &self.shutdown.leave
    }

    /// Ends when [`NodeServer::finish`] is called.
    pub(crate) fn closing(&self) -> &CancellationToken {
        &self.shutdown.close
    }
}
