//! Prometheus metrics, such as call latency, queue depth and the duration of elections and handovers.

use std::fmt::Write;
use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use shardloom_protocol::waits::WaitReason;
use shardloom_sharding::protocol::leader::TotalProgress;
use shardloom_sharding::tolerance::Tolerance;

use super::method_metrics::MethodMetrics;
use super::workload_metrics::WorkloadMetrics;
use crate::log;

/// Bucket bounds for elections, handovers and shard map changes, in seconds. These take tens of milliseconds
/// to seconds.
const CHANGE_BUCKETS_S: [f64; 10] = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 15.0];

/// Bucket bounds for timer lateness, in seconds. They range from on time to after an outage.
const TIMER_BUCKETS_S: [f64; 12] = [0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 3.0, 10.0, 60.0, 3600.0];

/// The reason why a message channel is blocked.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WaitLabels {
    waits_for: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LimitLabels {
    limit: &'static str,
}

/// All of the node's metrics. Each is cheap to clone and can be updated from any thread.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Per-workload metrics.
    pub workloads: WorkloadMetrics,
    pub methods: Arc<MethodMetrics>,
    /// Trace spans that did not reach their collector.
    pub spans_dropped: Counter,
    /// Calls that this node has accepted but not yet answered.
    pub calls_in_flight: Gauge,
    /// Their bodies and unread replies.
    pub bytes_in_flight: Gauge,
    calls_refused: Family<LimitLabels, Counter>,
    /// The memory that counts against `limits.guests_memory_bytes_max`.
    pub guest_memory_bytes: Gauge,
    /// Calls that are waiting on this node for their shard to be served.
    pub calls_waiting: Gauge,
    /// Calls that had to wait on this node for their shard.
    pub calls_waited: Counter,
    /// Calls forwarded to their shard's owner.
    pub calls_forwarded: Counter,
    /// Calls in the queues of this node's shard tasks.
    pub queue_depth: Gauge,
    /// Warm guest instances.
    pub instances: Gauge,
    /// Instances created since startup.
    pub instances_created: Counter,
    /// Instances evicted because there were too many.
    pub instances_evicted: Counter,
    /// Instances discarded because their memory had grown.
    pub instances_recycled: Counter,
    /// Time from a timer's due time to the start of its call.
    pub timers: Histogram,
    /// Blocked message channels.
    channels_blocked: Family<WaitLabels, Gauge>,
    /// Open HTTP connections.
    pub connections: Gauge,
    /// Open feed subscriptions and WebSockets.
    pub subscribers: Gauge,
    /// Free space in the data directory, in bytes.
    pub disk_free_bytes: Gauge,
    /// 1 while the disk is considered full.
    pub disk_full: Gauge,
    /// When the last backup of all shards was stored, or 0.
    pub last_backup: Gauge,
    /// When this node's HTTPS certificate expires, or 0.
    pub certificate_expiry: Gauge,
    pub fenced_workloads: Gauge,
    /// Time from losing a leader to having one again.
    pub elections: Histogram,
    /// Shards that no live node serves, as seen by this node.
    pub shards_unowned: Gauge,
    pub pool_shards_unowned: Family<PoolLabels, Gauge>,
    /// Time from a proposal to move another node's shard here until this node serves it.
    pub handovers: Histogram,
    /// Time from a proposal to its commit, as seen by the leader.
    pub reshards: Histogram,
    /// Shard moves, reported only by the leader.
    pub moves: MoveMetrics,
    /// Fault tolerance, updated at each scrape.
    pub tolerance: ToleranceMetrics,
}

/// The failures that the cluster can survive, as seen by this node.
#[derive(Debug, Clone, Default)]
pub struct ToleranceMetrics {
    node_failures: Gauge,
    shards_at_risk: Gauge,
    critical_zones: Gauge,
}

impl ToleranceMetrics {
    fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            (
                "node_failures_tolerated",
                "Additional node failures that the cluster can survive",
                &self.node_failures,
            ),
            ("shards_at_risk", "Shards without a spare replica", &self.shards_at_risk),
            (
                "critical_zones",
                "Zones whose loss would stop the cluster or some shards",
                &self.critical_zones,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Sets the gauges.
    pub fn observe(&self, tolerance: &Tolerance) {
        self.node_failures.set(tolerance.node_failures as i64);
        self.shards_at_risk.set(tolerance.shards_at_risk as i64);
        self.critical_zones.set(tolerance.critical_zones.len() as i64);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PoolLabels {
    pub pool: String,
}

/// The outcome of a move and the reason for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct MoveLabels {
    /// `done`, `stalled`, `lost` or `replaced`.
    pub outcome: &'static str,
    /// The name of the planner's reason, or `stuck` if an owner could not make progress.
    pub reason: &'static str,
}

/// Metrics of planned shard moves.
#[derive(Debug, Clone, Default)]
pub struct MoveMetrics {
    /// Moves in progress.
    pub in_flight: Gauge,
    /// Moves waiting for capacity.
    pub waiting: Gauge,
    /// Bytes left to copy for the moves in progress.
    pub bytes_remaining: Gauge,
    /// Bytes copied since the current moves began.
    copied: Gauge,
    /// Bytes left to copy, including for queued moves.
    backlog: Gauge,
    /// Bytes copied per second.
    rate: Gauge,
    /// Estimated seconds until the backlog is copied.
    eta: Gauge,
    /// Completed and aborted moves, by outcome and reason. Includes the shards of nodes that died.
    pub finished: Family<MoveLabels, Counter>,
}

impl MoveMetrics {
    /// Records the progress of all moves. `None` resets it to zero.
    pub fn observe(&self, progress: Option<TotalProgress>) {
        let progress = progress.unwrap_or_default();
        for (gauge, value) in [
            (&self.copied, progress.bytes_copied),
            (&self.backlog, progress.bytes_left),
            (&self.rate, progress.bytes_per_second),
            (&self.eta, progress.time_left().unwrap_or_default().as_secs()),
        ] {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("moves_in_flight", "Planned shard moves in progress", self.in_flight.clone());
        registry.register("moves_waiting", "Planned shard moves waiting to start", self.waiting.clone());
        let help = "Bytes left to copy for shard moves in progress";
        registry.register_with_unit("moves_to_go", help, Unit::Bytes, self.bytes_remaining.clone());
        let help = "Bytes copied since the current shard moves began";
        registry.register_with_unit("moves_copied", help, Unit::Bytes, self.copied.clone());
        let help = "Bytes left to copy for running and queued shard moves";
        registry.register_with_unit("moves_backlog", help, Unit::Bytes, self.backlog.clone());
        registry.register("moves_bytes_per_second", "Recent rate of all shard copies", self.rate.clone());
        let help = "Estimated time until all shard copies have finished";
        registry.register_with_unit("moves_eta", help, Unit::Seconds, self.eta.clone());
        registry.register("moves", "Finished shard moves", self.finished.clone());
    }
}

impl Metrics {
    /// Counts a problem if a limit of this node has caused it.
    pub fn count_refusal(&self, problem: &crate::problem::Problem) {
        if let Some(limit) = problem.limit {
            self.calls_refused.get_or_create(&LimitLabels { limit }).inc();
        }
    }

    /// Creates and registers all metrics.
    pub fn new() -> Metrics {
        let mut registry = Registry::with_prefix("shardloom");
        let metrics = Metrics {
            workloads: WorkloadMetrics::new(&mut registry),
            methods: Arc::default(),
            spans_dropped: Counter::default(),
            calls_in_flight: Gauge::default(),
            bytes_in_flight: Gauge::default(),
            calls_refused: Family::default(),
            guest_memory_bytes: Gauge::default(),
            calls_waiting: Gauge::default(),
            calls_waited: Counter::default(),
            calls_forwarded: Counter::default(),
            queue_depth: Gauge::default(),
            instances: Gauge::default(),
            instances_created: Counter::default(),
            instances_evicted: Counter::default(),
            instances_recycled: Counter::default(),
            timers: Histogram::new(TIMER_BUCKETS_S),
            channels_blocked: Family::default(),
            connections: Gauge::default(),
            subscribers: Gauge::default(),
            disk_free_bytes: Gauge::default(),
            disk_full: Gauge::default(),
            last_backup: Gauge::default(),
            certificate_expiry: Gauge::default(),
            fenced_workloads: Gauge::default(),
            elections: Histogram::new(CHANGE_BUCKETS_S),
            shards_unowned: Gauge::default(),
            pool_shards_unowned: Family::default(),
            handovers: Histogram::new(CHANGE_BUCKETS_S),
            reshards: Histogram::new(CHANGE_BUCKETS_S),
            moves: MoveMetrics::default(),
            tolerance: ToleranceMetrics::default(),
            registry: Registry::default(),
        };
        let seconds = Unit::Seconds;
        registry.register(
            "calls_in_flight",
            "Calls accepted but not yet answered",
            metrics.calls_in_flight.clone(),
        );
        registry.register(
            "calls_in_flight_bytes",
            "Bodies and unread replies of the calls in flight",
            metrics.bytes_in_flight.clone(),
        );
        registry.register(
            "calls_refused",
            "Calls refused by a limit of this node",
            metrics.calls_refused.clone(),
        );
        registry.register(
            "guests_memory_bytes",
            "Counted memory of all instances",
            metrics.guest_memory_bytes.clone(),
        );
        registry.register(
            "calls_waiting",
            "Calls waiting for their shard to become available",
            metrics.calls_waiting.clone(),
        );
        registry.register(
            "calls_waited",
            "Calls that had to wait for their shard",
            metrics.calls_waited.clone(),
        );
        registry.register(
            "calls_forwarded",
            "Calls forwarded to the shard's owner",
            metrics.calls_forwarded.clone(),
        );
        registry.register("queue_depth", "Calls queued to run on this node", metrics.queue_depth.clone());
        registry.register("instances", "Warm instances", metrics.instances.clone());
        registry.register("instances_made", "Instances created", metrics.instances_created.clone());
        registry.register("instances_evicted", "Instances evicted", metrics.instances_evicted.clone());
        let recycled_help = "Instances discarded because their memory had grown";
        registry.register("instances_recycled", recycled_help, metrics.instances_recycled.clone());
        let help = "Blocked message channels";
        registry.register("message_channels_held", help, metrics.channels_blocked.clone());
        registry.register("connections", "Open HTTP connections", metrics.connections.clone());
        registry.register("followers", "Open feed subscriptions and WebSockets", metrics.subscribers.clone());
        registry.register(
            "disk_free_bytes",
            "Free space in the data directory",
            metrics.disk_free_bytes.clone(),
        );
        registry.register(
            "disk_full",
            "1 if the disk is considered full, otherwise 0",
            metrics.disk_full.clone(),
        );
        registry.register(
            "last_backup_timestamp_seconds",
            "When the last backup of all shards was stored, or 0",
            metrics.last_backup.clone(),
        );
        registry.register(
            "https_certificate_expiry_timestamp_seconds",
            "When this node's HTTPS certificate expires, or 0",
            metrics.certificate_expiry.clone(),
        );
        registry.register(
            "fenced_workloads",
            "Deployed workloads whose writes are fenced",
            metrics.fenced_workloads.clone(),
        );
        let unowned_help = "Shards that no live node is serving, as seen by this node";
        registry.register("shards_unowned", unowned_help, metrics.shards_unowned.clone());
        registry.register(
            "pool_shards_unowned",
            "Shards of a pool that have no live owner",
            metrics.pool_shards_unowned.clone(),
        );
        for (name, help, histogram) in [
            ("timer_lateness", "Time from a timer's due time to the start of its call", &metrics.timers),
            ("election", "Time without a leader", &metrics.elections),
            (
                "handover",
                "Time from a proposal to move a shard here until this node serves it",
                &metrics.handovers,
            ),
            ("reshard", "Time from proposing a shard map change until it is committed", &metrics.reshards),
        ] {
            registry.register_with_unit(name, help, seconds.clone(), histogram.clone());
        }
        metrics.methods.register(&mut registry);
        metrics.moves.register(&mut registry);
        metrics.tolerance.register(&mut registry);
        registry.register(
            "log_lines_dropped",
            "Log lines dropped because the reader fell behind",
            log::dropped(),
        );
        registry.register(
            "spans_dropped",
            "Spans that did not reach their collector",
            metrics.spans_dropped.clone(),
        );
        Metrics { registry, ..metrics }
    }

    /// Lets other parts of the node add their own metrics before the server starts.
    pub fn registry_mut(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Updates the blocked channel gauges. `wait_reasons` has one reason per blocked channel.
    pub fn observe_blocked_channels(&self, wait_reasons: &[WaitReason]) {
        for wait in [
            WaitReason::Deploy,
            WaitReason::Capacity,
            WaitReason::Shard,
            WaitReason::Backup,
            WaitReason::Upgrade,
        ] {
            let count = wait_reasons.iter().filter(|reason| **reason == wait).count();
            self.channels_blocked.get_or_create(&WaitLabels { waits_for: wait.name() }).set(count as i64);
        }
    }

    /// Encodes all metrics in the Prometheus text format.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        if encode(&mut text, &self.registry).is_err() {
            text.clear();
            let _ = writeln!(text, "# the metrics could not be encoded");
        }
        text
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_has_workload_and_outcome_labels() {
        let metrics = Metrics::new();
        metrics.workloads.observe_call("w", "ok", std::time::Duration::from_millis(2));
        let text = metrics.to_text();
        assert!(
            text.contains(r#"shardloom_call_seconds_bucket{le="0.0025",workload="w",outcome="ok"} 1"#),
            "{text}"
        );
        assert!(text.contains("shardloom_election_seconds_count 0"), "{text}");
    }
}
