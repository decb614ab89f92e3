//! The gateways that this node runs: their files, instances and limits.
//!
//! A gateway's request waits for objects, so gateways never get all of a resource that objects need. They can
//! use half of the instances and of the guest memory, and have in-flight limits of their own.

pub mod files;
mod instance;
mod object_shares;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use shardloom_host::{
    INSTANCE_BYTES_MIN, IdleInstances, InstanceContext, InstanceInfo, Recipients, SharedLog,
};
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use self::files::FileTable;
pub use self::instance::GatewayInstance;
pub use self::object_shares::ObjectShare;
use self::object_shares::ObjectShares;
use super::cpu_queue::CpuQueue;
use super::in_flight::{InFlightLimiter, InFlightShare};
use super::overload::{OVERLOAD_LINGER, Overload, QueuedCall, Scope};
use super::records::loads::LoadCounter;
use super::router::CallRouter;
use super::shares::is_within_share;
use super::task::instances::IDLE_TIMEOUT;
use crate::cluster::ClusterClient;
use crate::config::limits::Limits;
use crate::guests::outgoing::GrantedHosts;
use crate::guests::{self, GuestError, GuestRuntime};
use crate::problem::{Code, Problem};
use crate::telemetry::metrics::Metrics;
use crate::view::{View, Workload, WorkloadRevision};

/// Even in a full gateway, this many requests, or a sixteenth of them, may wait for one object.
const OBJECT_REQUESTS_MIN: usize = 8;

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
    /// The number of requests of all gateways that their instances and their memory allow.
    capacity: usize,
    /// The name of the limit that determines `capacity`.
    capacity_limit: &'static str,
    /// The number of requests of all gateways.
    running: Arc<AtomicUsize>,
    overload: Overload,
    pub in_flight: InFlightLimiter,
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
    objects: Arc<ObjectShares>,
    cpu_queue: CpuQueue,
    /// The time of the last refusal for lack of capacity.
    refused_at: Mutex<Option<Instant>>,
    pub in_flight: Arc<InFlightShare>,
    files: OnceCell<Option<FileTable>>,
    context: OnceCell<InstanceContext>,
    /// Ordered by last use, with the most recent at the end.
    idle: Mutex<VecDeque<(Instant, GatewayInstance)>>,
}

/// Counts a request against the limits until it is dropped.
pub struct RequestPermit {
    _own: OwnedSemaphorePermit,
    running: Arc<AtomicUsize>,
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.running.fetch_sub(1, Ordering::Relaxed);
    }
}

impl IdleInstances for Gateways {
    fn are_stateless(&self) -> bool {
        true
    }

    fn list(&self, times: &mut Vec<std::time::Instant>) {
        for gateway in self.all() {
            times.extend(gateway.idle.lock().iter().map(|(since, _)| since.into_std()));
        }
    }

    fn drop_until(&self, time: std::time::Instant) {
        for gateway in self.all() {
            let count =
                gateway.drop_oldest(|idle| idle.partition_point(|(since, _)| since.into_std() <= time));
            self.metrics.instances_evicted.inc_by(count as u64);
        }
    }

    fn release_others(&self) -> bool {
        false
    }
}

impl Gateways {
    pub fn new(
        cluster: Arc<ClusterClient>,
        guests: Arc<GuestRuntime>,
        metrics: Arc<Metrics>,
        limits: &Limits,
    ) -> Arc<Gateways> {
        let instances_max = (limits.instances_max as usize).min(shardloom_host::instances_max());
        let (instances_max, requests_max) = (instances_max.div_ceil(2), limits.gateway_requests_max as usize);
        // An instance grows by about a page in its first requests.
        let fitting_count = limits.guests_memory_bytes_max / 2 / (INSTANCE_BYTES_MIN + (64 << 10));
        let (capacity, capacity_limit) = if instances_max <= fitting_count as usize {
            (instances_max, "instances_max")
        } else {
            (fitting_count.max(1) as usize, "guests_memory_bytes_max")
        };
        let gateways = Arc::new(Gateways {
            capacity,
            capacity_limit,
            running: Arc::default(),
            overload: Overload::default(),
            by_name: Mutex::default(),
            instances: Arc::new(Semaphore::new(instances_max)),
            slow_clients: Arc::new(Semaphore::new(capacity.min(requests_max).div_ceil(2))),
            requests_max,
            in_flight: InFlightLimiter::new(
                limits.calls_in_flight_max.div_ceil(2),
                (limits.calls_in_flight_bytes_max / 2).max(limits.body_bytes_max),
                [metrics.calls_in_flight.clone(), metrics.bytes_in_flight.clone()],
            ),
            tasks: TaskTracker::new(),
            load: LoadCounter::default(),
            cluster,
            guests,
            metrics,
        });
        shardloom_host::register_idle_instances(&gateways);
        gateways
    }

    /// Returns the state for this revision of a gateway.
    pub fn get(&self, workload: &Arc<Workload>) -> Arc<Gateway> {
        let mut by_name = self.by_name.lock();
        let (requests, objects) = match by_name.get(&workload.name) {
            Some(gateway) if gateway.revision() == workload.revision() => return Arc::clone(gateway),
            Some(gateway) => (Arc::clone(&gateway.requests), Arc::clone(&gateway.objects)),
            None => (Arc::new(Semaphore::new(self.requests_max)), Arc::default()),
        };
        let gateway = Arc::new(Gateway {
            workload: Arc::clone(workload),
            requests,
            objects,
            cpu_queue: CpuQueue::default(),
            refused_at: Mutex::default(),
            in_flight: self.in_flight.share_of(&workload.name),
            files: OnceCell::new(),
            context: OnceCell::new(),
            idle: Mutex::default(),
        });
        let _replaced = by_name.insert(workload.name.clone(), Arc::clone(&gateway));
        // Unlock first, because dropping instances is slow.
        drop(by_name);
        gateway
    }

    /// Holds a request back while the gateway's running ones saturate the CPUs. Fails if it is shed.
    pub async fn wait_for_cpu(
        &self,
        gateway: &Gateway,
        queued_at: Instant,
        deadline: Instant,
    ) -> Result<(), Problem> {
        let workload = &gateway.workload.name;
        if !gateway.cpu_queue.is_blocking(workload) {
            return Ok(());
        }
        let queued = QueuedCall { workload, object: "", reported: None, queued_at, deadline };
        tokio::select! {
            biased;
            () = Box::pin(gateway.cpu_queue.wait(workload)) => Ok(()),
            _ = Box::pin(self.overload.watch(queued, || true)) => Err(Scope::Workload.refusal()),
        }
    }

    /// Admits a request, unless the gateway has its share of the capacity or `limits.gateway_requests_max`.
    pub fn admit(&self, gateway: &Gateway) -> Result<RequestPermit, Problem> {
        let (held, running) = (self.request_count(gateway), self.running.load(Ordering::Relaxed));
        let name = &gateway.workload.name;
        let problem = match Arc::clone(&gateway.requests).try_acquire_owned() {
            Ok(own) if is_within_share(held as u64, running as u64, self.capacity as u64) => {
                self.running.fetch_add(1, Ordering::Relaxed);
                return Ok(RequestPermit { _own: own, running: Arc::clone(&self.running) });
            }
            Ok(_) => Problem::at_limit(
                self.capacity_limit,
                format!("{name} has its share of this node's instances"),
            ),
            Err(_) => Problem::at_limit(
                "gateway_requests_max",
                format!("{name} has too many requests on this node"),
            ),
        };
        *gateway.refused_at.lock() = Some(Instant::now());
        Err(problem)
    }

    /// Admits a request's call to an object, unless the object has its share of the gateway's requests.
    /// `request` identifies the request. Returns `None` if the gateway has too few requests for a share.
    pub fn admit_call(
        &self,
        gateway: &Gateway,
        request: usize,
        object: (&str, &str),
    ) -> Result<Option<ObjectShare>, Problem> {
        let node_free = self.capacity.saturating_sub(self.running.load(Ordering::Relaxed));
        let free = gateway.requests.available_permits().min(node_free);
        let running = self.request_count(gateway);
        if running <= free / 8 {
            return Ok(None);
        }
        let cause = "too many of the gateway's requests wait for this object";
        let share = gateway.objects.admit(object, request, free.max(running / 16).max(OBJECT_REQUESTS_MIN));
        share.map(Some).ok_or_else(|| Problem::at_limit("gateway_requests_max", cause))
    }

    fn request_count(&self, gateway: &Gateway) -> usize {
        self.requests_max - gateway.requests.available_permits()
    }

    /// Lets an instance wait while its client sends or reads a body. Half of the possible requests may do so.
    pub fn admit_slow_client(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slow_clients).try_acquire_owned().ok()
    }

    /// Returns the gateway's files, if it has any. The first request loads them.
    pub async fn files<'a>(&self, gateway: &'a Gateway) -> Result<Option<&'a FileTable>, Problem> {
        let load = async || {
            let component = self.guests.bytes(&gateway.workload.spec.component).await;
            FileTable::load(component.map_err(|error| gateway.unavailable(&error))?).await
        };
        gateway.files.get_or_try_init(|| Box::pin(load())).await.map(Option::as_ref)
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
        if self.instances.available_permits() == 0 {
            self.evict_idle();
        }
        let permit = Arc::clone(&self.instances).try_acquire_owned();
        let permit = permit
            .map_err(|_| Problem::at_limit("instances_max", "gateways use half of this node's instances"))?;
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
                placement: self.guests.placement(None),
            },
            config: Arc::new(self.guests.secrets().overlay(spec.config.clone(), name, secrets)?),
            log: SharedLog::new(self.guests.lines().sink(name, None), &guests::limits(&spec.limits)),
            outgoing: GrantedHosts::from_grants(name, spec, &self.cluster, self.guests.outgoing()),
            clock: router.time.guest_clock(),
            recipients: Recipients::default().with_links(&spec.links),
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
    /// Returns whether the gateway has just had to refuse requests.
    pub fn is_overloaded(&self) -> bool {
        self.refused_at.lock().is_some_and(|time| time.elapsed() < OVERLOAD_LINGER)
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
