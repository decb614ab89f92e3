//! The node's components: compiles and caches them, and fetches missing ones from peers.
//!
//! The submodules provide services to guests: [`outgoing`] requests, [`secrets`] and [`log_lines`].
//! `failure_file` persists the failure lines across restarts. [`load_results`] records which components
//! have failed to load.

pub mod failure_file;
pub mod load_results;
pub mod log_lines;
pub mod outgoing;
pub mod secrets;

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_host as host;
use shardloom_host::{
    Clock, DeclaredSettings, HandlerInstance, Host, InstanceContext, InstanceInfo, LoadError, LoadedLayout,
    Placement, PlacementSource, PoolFunction, PreparedHandler, Recipients, ShardFunction, SharedLog,
    SpanSink, Weigher,
};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::LayoutRef;
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::peer::{ComponentRole, ComponentTrial, rpc};
use shardloom_protocol::workload::{StateScope, WorkloadLimits, WorkloadSpec};
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use self::load_results::{LoadResults, LoadStatus};
use self::log_lines::GuestLog;
use self::outgoing::OutgoingLimiter;
use self::secrets::Secrets;
use crate::cluster::ClusterClient;
use crate::telemetry::method_metrics::labelled_methods;

/// Time allowed for one peer to send a component before the next peer is tried.
const PEER_FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a component cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GuestError {
    /// Neither this node nor any live peer has it.
    #[error("component {0} was not found on any live node: upload it first")]
    NotFound(Digest),
    /// The host rejects the component.
    #[error("component {component}: {reason}")]
    Rejected {
        component: Digest,
        /// The host's error message.
        reason: String,
    },
    /// One of the workload's secrets cannot be decrypted.
    #[error("{0}")]
    Secrets(String),
}

/// Whether to load a component again after its compilation has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AfterFailure {
    /// Returns the earlier error at once. Calls must not each wait for another compilation.
    FailFast,
    Retry,
}

/// Compiled components, by digest.
#[derive(Debug)]
struct ComponentCache<T>(Mutex<HashMap<Digest, T>>);

impl<T: Clone> ComponentCache<T> {
    fn get(&self, component: &Digest) -> Option<T> {
        self.0.lock().get(component).cloned()
    }

    fn insert(&self, component: Digest, ready: &T) {
        self.0.lock().insert(component, ready.clone());
    }

    fn retain(&self, keep: impl Fn(&Digest) -> bool) {
        self.0.lock().retain(|component, _| keep(component));
    }
}

/// The node's components and their compiled forms.
pub struct GuestRuntime {
    host: Host,
    cluster: Arc<ClusterClient>,
    handlers: ComponentCache<PreparedHandler>,
    shard_functions: ComponentCache<ShardFunction>,
    pool_functions: ComponentCache<PoolFunction>,
    /// The methods of each component, or `None` if it is not a class.
    classes: ComponentCache<Option<Arc<[String]>>>,
    migrations: ComponentCache<Option<Arc<[MigrationScript]>>>,
    lines: Arc<GuestLog>,
    outgoing: Arc<OutgoingLimiter>,
    secrets: Secrets,
    /// Ensures that each component is fetched or compiled by one task at a time, however many calls need it.
    load_locks: KeyedMutex<Digest>,
    /// The same for reading a component's sections, which must not wait for a compilation.
    class_locks: KeyedMutex<Digest>,
    results: LoadResults,
}

impl GuestRuntime {
    /// Missing components are fetched from the peers of `cluster`.
    pub fn new(host: Host, cluster: Arc<ClusterClient>, outgoing_requests_max: usize) -> GuestRuntime {
        GuestRuntime {
            host,
            secrets: Secrets::new(Arc::clone(&cluster)),
            cluster,
            handlers: ComponentCache(Mutex::default()),
            shard_functions: ComponentCache(Mutex::default()),
            pool_functions: ComponentCache(Mutex::default()),
            classes: ComponentCache(Mutex::default()),
            migrations: ComponentCache(Mutex::default()),
            lines: Arc::default(),
            outgoing: Arc::new(OutgoingLimiter::new(outgoing_requests_max)),
            load_locks: KeyedMutex::default(),
            class_locks: KeyedMutex::default(),
            results: LoadResults::default(),
        }
    }

    /// Returns the host, for uploads.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the guests' log lines.
    pub fn lines(&self) -> &Arc<GuestLog> {
        &self.lines
    }

    /// Returns the limits on outgoing requests that all guests share.
    pub fn outgoing(&self) -> &Arc<OutgoingLimiter> {
        &self.outgoing
    }

    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    pub fn results(&self) -> &LoadResults {
        &self.results
    }

    /// Returns a workload's component, ready to instantiate. Fails if no live node has it or it is not a
    /// valid handler. After a failed compilation, fails immediately until [`GuestRuntime::prepare`] succeeds.
    pub async fn handler(&self, component: &Digest) -> Result<PreparedHandler, GuestError> {
        match self.handlers.get(component) {
            Some(ready) => Ok(ready),
            // Boxed, or every call's future would be large enough for compiling.
            None => Box::pin(self.load_handler(component, AfterFailure::FailFast)).await,
        }
    }

    /// Like [`GuestRuntime::handler`], for a shard function.
    pub async fn shard_function(&self, component: &Digest) -> Result<ShardFunction, GuestError> {
        match self.shard_functions.get(component) {
            Some(ready) => Ok(ready),
            None => Box::pin(self.load_shard_function(component, AfterFailure::FailFast)).await,
        }
    }

    /// Like [`GuestRuntime::handler`], for the functions of a layout.
    pub async fn load_layout(&self, layout: LayoutRef<'_>) -> Result<LoadedLayout, GuestError> {
        let mut loaded = LoadedLayout::default();
        if let Some(component) = &layout.shard_function {
            loaded.shard_function = Some(self.shard_function(component).await?);
        }
        if let Some(component) = &layout.pools.function {
            loaded.pool_function = Some(match self.pool_functions.get(component) {
                Some(ready) => ready,
                None => Box::pin(self.load_pool_function(component, AfterFailure::FailFast)).await?,
            });
        }
        Ok(loaded)
    }

    async fn load_pool_function(
        &self,
        component: &Digest,
        after_failure: AfterFailure,
    ) -> Result<PoolFunction, GuestError> {
        let (cache, link) = (Some(&self.pool_functions), || self.host.pool_function(component));
        self.load(component, ComponentRole::PoolFunction, after_failure, cache, link).await
    }

    /// Loads a weigher. It is not cached, since it runs rarely and on one node only.
    pub async fn weigher(&self, component: &Digest) -> Result<Weigher, GuestError> {
        self.load(component, ComponentRole::Weigher, AfterFailure::Retry, None, || {
            self.host.weigher(component)
        })
        .await
    }

    async fn load_handler(
        &self,
        component: &Digest,
        after_failure: AfterFailure,
    ) -> Result<PreparedHandler, GuestError> {
        let cache = Some(&self.handlers);
        self.load(component, ComponentRole::Handler, after_failure, cache, || self.host.handler(component))
            .await
    }

    async fn load_shard_function(
        &self,
        component: &Digest,
        after_failure: AfterFailure,
    ) -> Result<ShardFunction, GuestError> {
        let cache = Some(&self.shard_functions);
        let link = || self.host.shard_function(component);
        self.load(component, ComponentRole::ShardFunction, after_failure, cache, link).await
    }

    /// Loads a component with `link`, after fetching it if necessary, and records the result.
    async fn load<T: Clone, F: Future<Output = Result<T, LoadError>>>(
        &self,
        component: &Digest,
        role: ComponentRole,
        after_failure: AfterFailure,
        cache: Option<&ComponentCache<T>>,
        link: impl Fn() -> F,
    ) -> Result<T, GuestError> {
        let started = Instant::now();
        // Even a retry accepts the failure of an attempt that it has waited for. A component that was not
        // found may have been uploaded since, and is cheap to look for again.
        let check_failure = || match self.results.status(component, role) {
            LoadStatus::Failed { error: error @ GuestError::Rejected { .. }, at }
                if after_failure == AfterFailure::FailFast || at > started =>
            {
                Err(error)
            }
            _ => Ok(()),
        };
        check_failure()?;
        let _lock = self.load_locks.lock(*component).await;
        if let Some(ready) = cache.and_then(|cache| cache.get(component)) {
            self.results.record(component, role, None);
            return Ok(ready);
        }
        check_failure()?;
        let attempt = async {
            let result = match link().await {
                Err(error) if is_missing(&error) => {
                    let bytes = self.fetch(component).await?;
                    let admission = self.host.admit_with_missing_imports(&bytes).await;
                    admission.map_err(|error| rejected(component, &error))?;
                    link().await
                }
                result => result,
            };
            result.map_err(|error| rejected(component, &error))
        };
        let result: Result<T, GuestError> = attempt.await;
        if let (Ok(ready), Some(cache)) = (&result, cache) {
            cache.insert(*component, ready);
        }
        self.results.record(component, role, result.as_ref().err());
        result
    }

    /// Returns the placement of an instance that serves `shard` on this node. Each lookup reads the current
    /// view, because a restarted node may run calls before its new zone and labels are in the control log.
    pub fn placement(&self, shard: Option<ShardId>) -> PlacementSource {
        let cluster = Arc::clone(&self.cluster);
        PlacementSource::new(move || {
            let view = cluster.view();
            let member = view.members.get(&view.this_node);
            Placement {
                pool: shard.and_then(|shard| view.pools.of_shard(shard)).map(|(name, _)| name.to_owned()),
                zone: member.map(|member| member.zone.clone()).unwrap_or_default(),
                labels: member.map(|member| member.labels.clone()).unwrap_or_default(),
            }
        })
    }

    /// Fetches and compiles a component for the given role, even if that has failed before.
    pub async fn prepare(&self, component: &Digest, role: ComponentRole) -> Result<(), GuestError> {
        match role {
            ComponentRole::Handler => self.load_handler(component, AfterFailure::Retry).await.map(drop),
            ComponentRole::ShardFunction => {
                let function = self.load_shard_function(component, AfterFailure::Retry).await?;
                // Warms up an instance for the first call. The result does not matter.
                let _ = function.shard_of("", 1);
                Ok(())
            }
            ComponentRole::PoolFunction => {
                self.load_pool_function(component, AfterFailure::Retry).await.map(drop)
            }
            ComponentRole::Weigher => self.weigher(component).await.map(drop),
        }
    }

    /// Like [`GuestRuntime::prepare`], but also instantiates the component, so that a bad deploy fails before
    /// the first call.
    pub async fn try_instantiate(&self, trial: &ComponentTrial) -> Result<(), GuestError> {
        let component = &trial.component;
        match trial.role {
            // A weigher gets a fresh instance with its own limits on every run.
            ComponentRole::Weigher => self.weigher(component).await.map(drop),
            ComponentRole::ShardFunction => {
                let function = self.load_shard_function(component, AfterFailure::Retry).await?;
                function.shard_of("", 1).map(drop).map_err(|error| GuestError::Rejected {
                    component: *component,
                    reason: format!("a shard function must accept the empty key with 1 shard, but {error}"),
                })
            }
            ComponentRole::PoolFunction => {
                let function = self.load_pool_function(component, AfterFailure::Retry).await?;
                function.pool_of("").map(drop).map_err(|error| GuestError::Rejected {
                    component: *component,
                    reason: format!("a pool function must accept the empty key, but {error}"),
                })
            }
            ComponentRole::Handler => {
                let handler = self.load_handler(component, AfterFailure::Retry).await?;
                let view = self.cluster.view();
                let secrets = view.secrets.for_workload(&trial.workload);
                let fetch_result = self.secrets.ensure_keys(&trial.workload, &secrets).await;
                fetch_result.map_err(|problem| GuestError::Secrets(problem.detail))?;
                let config = self.secrets.overlay(trial.config.clone(), &trial.workload, &secrets);
                let config = config.map_err(|problem| GuestError::Secrets(problem.detail))?;
                let info = InstanceInfo {
                    shard: ShardId(0),
                    shard_count: view.shard_count(),
                    epoch: Epoch(0),
                    node: view.this_node,
                    workload: Arc::from(trial.workload.as_str()),
                    version: 0,
                    placement: self.placement(None),
                };
                let limits = limits(&trial.limits);
                let setting = InstanceContext {
                    log: SharedLog::new(self.lines.sink(&trial.workload, Some(info.shard)), &limits),
                    info,
                    config: Arc::new(config),
                    outgoing: None,
                    clock: Clock::default(),
                    recipients: Recipients::default(),
                    gateway: None,
                    spans: SpanSink::default(),
                    is_stateless: false,
                };
                HandlerInstance::instantiate(&handler, &limits, setting)
                    .await
                    .map(drop)
                    .map_err(|error| rejected(component, &error))
            }
        }
    }

    /// Returns a component's bytes as they were uploaded. This compiles nothing, except to replace a
    /// damaged copy that has no compiled code.
    pub async fn bytes(&self, component: &Digest) -> Result<Vec<u8>, GuestError> {
        match self.host.component(component).await {
            Err(LoadError::Unknown(_)) => self.fetch(component).await.map(Vec::from),
            Err(LoadError::Corrupt(_)) => {
                let bytes = self.fetch(component).await?;
                if let Err(error) = Box::pin(self.host.admit_with_missing_imports(&bytes)).await {
                    tracing::warn!(%component, %error, "failed to replace a damaged component");
                }
                Ok(bytes.into())
            }
            result => result.map_err(|error| rejected(component, &error)),
        }
    }

    /// Returns whether a version runs a class, which is a component that declares settings. Fails if no live
    /// node has the component.
    pub async fn is_class(&self, spec: &WorkloadSpec) -> Result<bool, GuestError> {
        Ok(self.class_methods(spec).await?.is_some())
    }

    /// Returns the methods by which a class's calls are counted, in name order, or `None` if the version
    /// does not run a class.
    pub async fn class_methods(&self, spec: &WorkloadSpec) -> Result<Option<Arc<[String]>>, GuestError> {
        if spec.http.is_some() || spec.state_scope != StateScope::Object {
            return Ok(None);
        }
        let component = &spec.component;
        if let Some(methods) = self.classes.get(component) {
            return Ok(methods);
        }
        let _lock = self.class_locks.lock(*component).await;
        if let Some(methods) = self.classes.get(component) {
            return Ok(methods);
        }
        let bytes = Box::pin(self.bytes(component)).await?;
        let declared = DeclaredSettings::from_component(&bytes);
        let methods = declared
            .is_ok_and(|declared| declared != DeclaredSettings::default())
            .then(|| labelled_methods(host::declared_methods(&bytes).unwrap_or_default()).collect());
        self.classes.insert(*component, &methods);
        Ok(methods)
    }

    /// Returns a component's migrations, if it lists them. Fails if no live node has the component.
    pub async fn migrations(&self, component: &Digest) -> Result<Option<Arc<[MigrationScript]>>, GuestError> {
        let _lock = self.class_locks.lock(*component).await;
        if let Some(migrations) = self.migrations.get(component) {
            return Ok(migrations);
        }
        let migrations = host::declared_migrations(&Box::pin(self.bytes(component)).await?).map(Arc::from);
        self.migrations.insert(*component, &migrations);
        Ok(migrations)
    }

    /// Evicts the compiled components for which `keep` returns false. They remain on disk.
    pub fn retain(&self, keep: impl Fn(&Digest) -> bool) {
        self.handlers.retain(&keep);
        self.shard_functions.retain(&keep);
        self.pool_functions.retain(&keep);
        self.classes.retain(&keep);
        self.migrations.retain(&keep);
    }

    /// Requests a component from each live peer in turn.
    async fn fetch(&self, component: &Digest) -> Result<bytes::Bytes, GuestError> {
        let view = self.cluster.view();
        for peer in view.live_nodes().filter(|node| *node != view.this_node) {
            let Some(bytes) = self.fetch_from(peer, component).await else { continue };
            if Digest::compute(&bytes) == *component {
                return Ok(bytes);
            }
            tracing::warn!(%component, %peer, "peer sent a component with the wrong digest");
        }
        Err(GuestError::NotFound(*component))
    }

    async fn fetch_from(&self, peer: NodeId, component: &Digest) -> Option<bytes::Bytes> {
        let deadline = Instant::now() + PEER_FETCH_TIMEOUT;
        let reply = self.cluster.rpc(peer, TrafficClass::Bulk, rpc::Component(*component), deadline).await;
        reply.unwrap_or_else(|error| {
            tracing::warn!(%component, %peer, %error, "failed to fetch a component from a peer");
            None
        })
    }
}

impl fmt::Debug for GuestRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guests").field("host", &self.host).finish_non_exhaustive()
    }
}

/// Returns whether fetching the component again can fix this error.
fn is_missing(error: &LoadError) -> bool {
    matches!(error, LoadError::Unknown(_) | LoadError::Corrupt(_))
}

fn rejected(component: &Digest, reason: &dyn std::error::Error) -> GuestError {
    GuestError::Rejected { component: *component, reason: with_sources(reason) }
}

/// Formats an error and its chain of sources on one line.
pub fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}

/// One async mutex per key.
#[derive(Debug)]
struct KeyedMutex<K>(Mutex<HashMap<K, Arc<tokio::sync::Mutex<()>>>>);

impl<K> Default for KeyedMutex<K> {
    fn default() -> Self {
        KeyedMutex(Mutex::default())
    }
}

impl<K: Hash + Eq> KeyedMutex<K> {
    async fn lock(&self, key: K) -> tokio::sync::OwnedMutexGuard<()> {
        let mutex = {
            let mut mutexes = self.0.lock();
            // A mutex with no holder or waiter is only referenced by this map.
            mutexes.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            Arc::clone(mutexes.entry(key).or_default())
        };
        mutex.lock_owned().await
    }
}

/// Returns a workload's limits: the host's defaults, overridden by the manifest.
pub fn limits(overrides: &WorkloadLimits) -> host::Limits {
    host::Limits::from_workload(overrides)
}
