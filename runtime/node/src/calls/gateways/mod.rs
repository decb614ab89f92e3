//! The gateways that this node runs: their files, instances and limits.
//!
//! A gateway's request waits for objects, so gateways never get all of a resource that objects need. They can
//! use half of the instances and of the guest memory, and have in-flight limits of their own.

pub mod files;
mod instance;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_host::{InstanceContext, InstanceInfo, Recipients, SharedLog, is_stateless_memory_low};
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use self::files::FileTable;
pub use self::instance::GatewayInstance;
use super::in_flight::InFlightLimiter;
use super::records::loads::LoadCounter;
use super::router::CallRouter;
use super::task::instances::IDLE_TIMEOUT;
use crate::cluster::ClusterClient;
use crate::config::limits::Limits;
use crate::guests::outgoing::GrantedHosts;
use crate::guests::{self, GuestError, GuestRuntime};
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload, WorkloadRevision};

pub struct Gateways {
    cluster: Arc<ClusterClient>,
    guests: Arc<GuestRuntime>,
    metrics: Arc<Metrics>,
    by_name: Mutex<HashMap<String, Arc<Gateway>>>,
    /// One permit for each instance, busy or idle.
    instances: Arc<Semaphore>,
    /// One permit for each instance that may wait for its client.
    slow_clients: Arc<Semaphore>,
    requests_max: usize,
    pub in_flight: Arc<InFlightLimiter>,
    /// The running requests. They outlive a client that disconnects.
    pub tasks: TaskTracker,
    /// The load of the handlers, which belongs to no shard.
    pub load: LoadCounter,
}

/// One revision of a gateway.
pub struct Gateway {
    workload: Arc<Workload>,
    /// Shared by all revisions.
    requests: Arc<Semaphore>,
    files: OnceCell<FileTable>,
    context: OnceCell<InstanceContext>,
    /// Ordered by last use, with the most recent at the end.
    idle: Mutex<VecDeque<(Instant, GatewayInstance)>>,
}

impl Gateways {
    pub fn new(
        cluster: Arc<ClusterClient>,
        guests: Arc<GuestRuntime>,
        metrics: Arc<Metrics>,
        limits: &Limits,
    ) -> Gateways {
        let instances_max = (limits.instances_max as usize).min(shardloom_host::instances_max());
        let (instances_max, requests_max) = (instances_max.div_ceil(2), limits.gateway_requests_max as usize);
        Gateways {
            by_name: Mutex::default(),
            instances: Arc::new(Semaphore::new(instances_max)),
            slow_clients: Arc::new(Semaphore::new(instances_max.min(requests_max).div_ceil(2))),
            requests_max,
            in_flight: InFlightLimiter::new(
                limits.calls_in_flight_max.div_ceil(2),
                (limits.calls_in_flight_bytes_max / 2).max(limits.body_bytes_max),
                metrics.calls_in_flight.clone(),
            ),
            tasks: TaskTracker::new(),
            load: LoadCounter::default(),
            cluster,
            guests,
            metrics,
        }
    }

    /// Returns the state for this revision of a gateway.
    pub fn get(&self, workload: &Arc<Workload>) -> Arc<Gateway> {
        let mut by_name = self.by_name.lock();
        let requests = match by_name.get(&workload.name) {
            Some(gateway) if gateway.revision() == workload.revision() => return Arc::clone(gateway),
            Some(gateway) => Arc::clone(&gateway.requests),
            None => Arc::new(Semaphore::new(self.requests_max)),
        };
        let gateway = Arc::new(Gateway {
            workload: Arc::clone(workload),
            requests,
            files: OnceCell::new(),
            context: OnceCell::new(),
            idle: Mutex::default(),
        });
        let _replaced = by_name.insert(workload.name.clone(), Arc::clone(&gateway));
        // Unlock first, because dropping instances is slow.
        drop(by_name);
        gateway
    }

    /// Lets an instance wait while its client sends or reads a body. Half of the possible requests may do so.
    pub fn admit_slow_client(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slow_clients).try_acquire_owned().ok()
    }

    /// Returns the gateway's files, which the first request loads.
    pub async fn files<'a>(&self, gateway: &'a Gateway) -> Result<&'a FileTable, Problem> {
        let load = async || {
            let component = self.guests.bytes(&gateway.workload.spec.component).await;
            FileTable::load(component.map_err(|error| gateway.unavailable(&error))?).await
        };
        gateway.files.get_or_try_init(|| Box::pin(load())).await
    }

    /// Takes an idle instance, or creates one. Fails with `overloaded` if gateways have used up their share.
    pub async fn acquire(&self, gateway: &Gateway, router: &CallRouter) -> Result<GatewayInstance, Problem> {
        if let Some((_, instance)) = gateway.idle.lock().pop_back() {
            return Ok(instance);
        }
        let spec = &gateway.workload.spec;
        let handler =
            self.guests.handler(&spec.component).await.map_err(|error| gateway.unavailable(&error))?;
        let context =
            gateway.context.get_or_try_init(|| Box::pin(self.context(&gateway.workload, router))).await?;
        if self.instances.available_permits() == 0 || is_stateless_memory_low() {
            self.evict_idle();
        }
        let permit = Arc::clone(&self.instances).try_acquire_owned().map_err(|_| {
            Problem::new(
                Code::Overloaded,
                "gateways use half of this node's instances (`limits.instances_max`)",
            )
        })?;
        let limits = guests::limits(&spec.limits);
        Box::pin(GatewayInstance::new(&handler, &limits, context.clone(), permit, &self.metrics)).await
    }

    async fn context(&self, workload: &Workload, router: &CallRouter) -> Result<InstanceContext, Problem> {
        let Workload { name, spec, secrets, .. } = workload;
        self.guests.secrets().ensure_values(name, secrets).await?;
        let view = self.cluster.view();
        Ok(InstanceContext {
            info: InstanceInfo {
                shard: ShardId(0),
                shard_count: view.shard_count(),
                epoch: Epoch(0),
                node: view.this_node,
                workload: Arc::from(name.as_str()),
                version: workload.version,
            },
            config: Arc::new(self.guests.secrets().overlay(spec.config.clone(), name, secrets)?),
            log: SharedLog::new(self.guests.lines().sink(name, None), &guests::limits(&spec.limits)),
            outgoing: GrantedHosts::from_grants(name, spec, &self.cluster, self.guests.outgoing()),
            clock: router.time.guest_clock(),
            recipients: Recipients::default(),
            gateway: None,
            spans: router.records.span_sink(),
            is_stateless: true,
        })
    }

    /// Drops undeployed gateways, and instances that have been idle for long.
    pub fn prune(&self, view: &View) {
        let is_deployed =
            |name: &str| view.workloads.get(name).is_some_and(|workload| workload.spec.is_gateway());
        let gateways = self.all();
        self.by_name.lock().retain(|name, _| is_deployed(name));
        for gateway in gateways {
            gateway.drop_oldest(|idle| idle.partition_point(|(since, _)| since.elapsed() >= IDLE_TIMEOUT));
        }
        if is_stateless_memory_low() {
            self.evict_idle();
        }
    }

    /// Drops half of each gateway's idle instances.
    fn evict_idle(&self) {
        for gateway in self.all() {
            let count = gateway.drop_oldest(|idle| idle.len().div_ceil(2));
            self.metrics.instances_evicted.inc_by(count as u64);
        }
    }

    fn all(&self) -> Vec<Arc<Gateway>> {
        self.by_name.lock().values().cloned().collect()
    }
}

impl Gateway {
    /// Counts a request against `limits.gateway_requests_max`.
    pub fn admit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.requests).try_acquire_owned().map_err(|_| {
            let name = &self.workload.name;
            let message =
                format!("{name} has too many requests on this node (`limits.gateway_requests_max`)");
            Problem::new(Code::Overloaded, message)
        })
    }

    /// Retains an instance for the next request, if it is reusable.
    pub fn release(&self, instance: GatewayInstance) {
        if self.workload.reuses_instances()
            && !instance.handler.is_dead()
            && !instance.handler.needs_recycling()
        {
            self.idle.lock().push_back((Instant::now(), instance));
        }
    }

    fn drop_oldest(&self, count: impl FnOnce(&VecDeque<(Instant, GatewayInstance)>) -> usize) -> usize {
        let mut idle = self.idle.lock();
        let count = count(&idle);
        let dropped = Vec::from_iter(idle.drain(..count));
        drop(idle);
        dropped.len()
    }

    fn revision(&self) -> WorkloadRevision {
        self.workload.revision()
    }

    fn unavailable(&self, error: &GuestError) -> Problem {
        Problem::new(Code::ShardUnavailable, format!("this node cannot run {}: {error}", self.workload.name))
    }
}
