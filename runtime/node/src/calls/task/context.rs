//! The context shared by all shard tasks of a node.

use std::sync::Arc;

use shardloom_sharding::ids::NodeId;
use tokio_util::task::TaskTracker;

use super::WarmInstance;
use super::commit_latency::CommitLatency;
use super::instances::InstancePool;
use super::query_lock::ObjectLocks;
use crate::admission::KeyLimiter;
use crate::calls::follow_up::subscriptions::Subscriptions;
use crate::calls::follow_up::timer_queue::TimerQueue;
use crate::calls::follow_up::undelivered::DeliveryQueue;
use crate::calls::other_objects::QueryQueue;
use crate::calls::records::CallRecords;
use crate::calls::records::version_counts::VersionCounts;
use crate::calls::start_guard::StartGuard;
use crate::cluster::ClusterClient;
use crate::cluster::time::ClusterTime;
use crate::guests::GuestRuntime;
use crate::telemetry::metrics::Metrics;

/// The services and state shared by all shard tasks of a node.
pub struct TaskContext {
    pub cluster: Arc<ClusterClient>,
    /// This node's ID, as reported to guests.
    pub node: NodeId,
    /// The number of shards, as reported to guests.
    pub shard_count: u32,
    pub guests: Arc<GuestRuntime>,
    pub metrics: Arc<Metrics>,
    pub version_counts: Arc<VersionCounts>,
    pub records: Arc<CallRecords>,
    /// The tasks of guests that are streaming a response. Each stops when its caller disconnects.
    pub streams: TaskTracker,
    pub commit_latency: Arc<CommitLatency>,
    /// Decides whether a forwarded attempt may still start.
    pub start_guard: Arc<StartGuard>,
    /// The pool of instances for object-scope calls.
    pub instances: InstancePool<WarmInstance>,
    /// The locks that order each object's queries and writes.
    pub object_locks: ObjectLocks,
    pub queries: Arc<QueryQueue>,
    pub subscriptions: Arc<Subscriptions>,
    pub timer_queue: Arc<TimerQueue>,
    /// The clock for timers.
    pub time: Arc<ClusterTime>,
    pub deliveries: Arc<DeliveryQueue>,
    /// Call counts for keys that have limits.
    pub limiter: Arc<KeyLimiter>,
}
