//! A node's server: everything that answers clients and peers, over one [`Fabric`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use shardloom_host::Host;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::admin_address::AdminAddress;
use super::admission::Admission;
use super::askers::Askers;
use super::calls::router::CallRouter;
use super::certificate_end::CertificateEnd;
use super::changes::Changes;
use super::clocks::Clocks;
use super::config::HttpConfig;
use super::endings::Endings;
use super::fabric::Fabric;
use super::followed::Followed;
use super::guests::Guests;
use super::limits::{Limits, Timings};
use super::looks::Looks;
use super::metrics::Metrics;
use super::moments::Moments;
use super::problem::{Code, Problem};
use super::readings::Readings;

/// Uploads that a node takes at once: each is held in memory whole until it is admitted.
const UPLOADS_MAX: usize = 4;

/// Clients that follow the events of a node at once: each is a connection, and is woken by every change.
const EVENT_STREAMS_MAX: usize = 64;

/// How often to look whether all balancers know that the node is about to end.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A node's server. It decides nothing about who owns what: the [`Fabric`] knows.
///
/// Whoever makes one runs, each in a task of its own: [`NodeServer::serve`] for clients and
/// [`chores::run`](super::chores::run) for what must be done now and then; and passes what peers send to
/// [`NodeServer::handle_peer`].
pub struct NodeServer {
    /// The cluster.
    pub fabric: Arc<dyn Fabric>,
    /// The components.
    pub guests: Arc<Guests>,
    /// The way of a call.
    pub router: CallRouter,
    /// What its clients follow.
    pub followed: Followed,
    /// How clients are met; set before any is.
    pub http: OnceLock<HttpConfig>,
    /// Who asks whether the node is ready.
    pub askers: Askers,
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
    pub(super) uploads: Semaphore,
    pub(super) event_streams: Arc<Semaphore>,
    pub(super) changes: Changes,
    pub(super) readings: Readings,
    pub(super) moments: Moments,
    pub(super) looks: Looks,
    pub(super) clocks: Clocks,
    pub(super) certificate: Arc<CertificateEnd>,
    pub(super) endings: Endings,
    has_components: AtomicBool,
    tasks: TaskTracker,
    /// Changes of several steps, which go on where their clients have gone.
    begun: TaskTracker,
}

impl NodeServer {
    /// A server that nobody can reach yet.
    pub fn new(
        fabric: Arc<dyn Fabric>,
        host: Host,
        metrics: Arc<Metrics>,
        limits: Limits,
        timings: Timings,
    ) -> Arc<NodeServer> {
        let guests = Arc::new(Guests::new(host, Arc::clone(&fabric)));
        let tasks = TaskTracker::new();
        let router = CallRouter::new(
            Arc::clone(&fabric),
            Arc::clone(&guests),
            Arc::clone(&metrics),
            &limits,
            tasks.clone(),
        );
        let admission = Admission::new(Arc::clone(&router.bounds));
        Arc::new(NodeServer {
            fabric,
            guests,
            router,
            followed: Followed::new(limits.followers_max),
            http: OnceLock::new(),
            askers: Askers::default(),
            admin: AdminAddress::default(),
            admission,
            metrics,
            limits,
            timings,
            uploads: Semaphore::new(UPLOADS_MAX),
            event_streams: Arc::new(Semaphore::new(EVENT_STREAMS_MAX)),
            changes: Changes::default(),
            readings: Readings::default(),
            moments: Moments::default(),
            looks: Looks::default(),
            clocks: Clocks::default(),
            certificate: Arc::default(),
            endings: Endings::default(),
            has_components: AtomicBool::new(false),
            tasks,
            begun: TaskTracker::new(),
        })
    }

    /// Carries out all steps of a change, whether its client waits for the end or not: half of one is worse than none.
    ///
    /// # Errors
    /// As the steps.
    pub(super) async fn see_through<T: Send + 'static>(
        &self,
        steps: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<T, Problem> {
        let ended = self.begun.spawn(steps).await;
        ended.unwrap_or_else(|error| Err(Problem::new(Code::Internal, error.to_string())))
    }

    /// Says from now on that the node is not ready, and asks clients to go elsewhere with each reply. It still answers,
    /// so that a hand-over can go on meanwhile; [`NodeServer::finish`] comes next.
    pub fn begin_shutdown(&self) {
        self.endings.leave.cancel();
    }

    /// Waits until all load balancers that ask for it know that the node is about to end, at most `timings.drain_ms`. Until then they send
    /// requests here, on new connections, too.
    pub async fn let_balancers_know(&self) {
        let until = Instant::now() + Duration::from_millis(self.timings.drain_ms);
        while Instant::now() < until && !self.askers.know(Instant::now()) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Takes no new connection any more, closes idle ones, and lets [`NodeServer::serve`] end when the calls under way have
    /// been answered. Waits for that, at most `wait_max`.
    pub async fn finish(&self, wait_max: Duration) {
        self.begin_shutdown();
        self.endings.close.cancel();
        let _ = tokio::time::timeout(wait_max, self.endings.done.cancelled()).await;
    }

    /// Whether [`NodeServer::begin_shutdown`] was called.
    pub fn is_ending(&self) -> bool {
        self.endings.leave.is_cancelled()
    }

    /// Whether what was deployed when the node came has been compiled, as far as it can be: after an upgrade that takes a while.
    pub fn has_components(&self) -> bool {
        self.has_components.load(Ordering::Relaxed)
    }

    pub(super) fn note_components(&self) {
        self.has_components.store(true, Ordering::Relaxed);
    }

    /// How long a deploy or an upload may take, compilations on all nodes included.
    pub(super) fn deploy_deadline(&self) -> Duration {
        Duration::from_millis(self.timings.deploy_confirm_ms)
    }

    /// Ends when [`NodeServer::begin_shutdown`] is called.
    pub(super) fn leaving(&self) -> &CancellationToken {
        &self.endings.leave
    }

    /// Ends when [`NodeServer::finish`] is called.
    pub(super) fn closing(&self) -> &CancellationToken {
        &self.endings.close
    }

    /// How many shard tasks there are now.
    pub fn shard_tasks(&self) -> usize {
        self.tasks.len()
    }
}
