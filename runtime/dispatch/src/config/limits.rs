//! Node limits and timings. Every queue length, size and timeout has a name, a unit and a rationale.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use shardloom_cluster::ControlLimits;
use shardloom_cluster::control_log::limits::STATE_BYTES_CEILING;
use shardloom_cluster::shards::state::StateOptions;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_store::SpaceWatermarks;

use super::error::{ConfigError, check_range};
use super::machine;

/// The smallest allowed free-space threshold: enough for the next write-ahead log segment and one growth step
/// of the state database.
const DISK_LOW_BYTES_MIN: u64 = 64 * MIB;
/// Tasks on one thread run back to back. On several threads they must wake each other, which only pays off
/// when there are spare CPUs.
const CPUS_PER_CLUSTER_THREAD: u64 = 4;
/// Upper limit for each thread pool, above the CPU count of any machine.
const THREADS_MAX: u64 = 4096;
const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// Size and count limits on a node's resource usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum key size. Keys are sent in the request line and with every forwarded call.
    pub key_bytes_max: u64,
    /// Maximum size of a call's body. Bodies are fully buffered, on two nodes if the call is forwarded.
    pub body_bytes_max: u64,
    /// Maximum total size of a request's headers. Anything larger is a mistake or an attack.
    pub header_bytes_max: u64,
    /// Maximum size of an uploaded component. Python and JavaScript components are about 20 MB.
    pub component_bytes_max: u64,
    /// Maximum number of open HTTP connections. Each costs buffers and a file descriptor.
    pub connections_max: u64,
    /// Maximum number of feed subscribers and open WebSockets. Each costs a file descriptor and tens of
    /// kilobytes.
    pub followers_max: u64,
    /// Maximum number of calls queued for one shard, or for one object in object scope. Beyond that, the
    /// caller is better served by an immediate `overloaded`.
    pub shard_queue_calls_max: u64,
    /// Maximum number of accepted but unanswered calls. Limits memory usage, since each may hold a full body.
    pub calls_in_flight_max: u64,
    /// Maximum total size of the bodies of all calls in flight.
    pub calls_in_flight_bytes_max: u64,
    /// Maximum number of warm guest instances. Beyond that, the least recently used instance is evicted,
    /// along with any cache in its memory. Each instance uses about six of a Linux process's 65,530 memory
    /// mappings, so the host rejects a value above a tenth of that number.
    pub instances_max: u64,
    /// Maximum number of concurrently busy objects per workload in object scope. Set above the number that
    /// would be slow for a legitimate reason. Each occupies an instance until its call finishes.
    pub busy_objects_max: u64,
    /// Maximum number of concurrent requests in one gateway. Each occupies an instance, also while it waits
    /// for objects. Files and forwarded sockets do not count.
    pub gateway_requests_max: u64,
    /// Maximum number of open outgoing requests of all guests. Each uses a file descriptor. One workload can
    /// use half, which lets thousands of workflow steps wait at once.
    pub outgoing_requests_max: u64,
    /// Maximum total linear memory of all guests. Defaults to half the memory of the machine or the process's
    /// cgroup. Least recently used instances are evicted before the limit is reached. At the limit, guests
    /// cannot grow their memory.
    pub guests_memory_bytes_max: u64,
    /// Number of threads that serve clients, run short calls and replicate their writes. Long-running calls
    /// move to other threads.
    pub call_threads: u64,
    /// Number of threads for the Raft group, and for any peer traffic that the call threads leave waiting.
    pub cluster_threads: u64,
    /// Maximum number of concurrent compilations. Each runs in its own child process.
    pub compilations_max: u64,
    /// Maximum address space of a compiler process, so that a hostile component cannot exhaust the node's
    /// memory.
    pub compile_memory_bytes_max: u64,
    /// Free space in the data directory below which the disk counts as full. The remainder is reserved for
    /// work in progress, the logs and the databases.
    pub disk_low_bytes: u64,
    /// Free space at which a full disk stops counting as full. The gap to the low watermark keeps shards from
    /// moving back and forth.
    pub disk_high_bytes: u64,
    /// Maximum memory for writes that this node has not flushed to its database. Above that, writes wait.
    pub unflushed_bytes_max: u64,
    /// Memory for cached shard state. Defaults to a sixteenth of the memory of the machine or the process's
    /// cgroup, but at most 128 MiB, because the operating system's page cache holds the rest.
    pub state_cache_bytes: u64,
    /// Maximum size of the control state, which is mostly versions and secrets. The leader's value applies.
    pub control_state_bytes_max: u64,
    /// Maximum number of deployed workloads. The leader's value applies.
    pub workloads_max: u64,
}

/// A smaller cache would not hold the indexes that one scan needs.
const STATE_CACHE_BYTES_MIN: u64 = 4 * MIB;

impl Default for Limits {
    fn default() -> Self {
        let cpus = shardloom_host::parallelism() as u64;
        Self {
            key_bytes_max: 4 * KIB,
            body_bytes_max: 8 * MIB,
            header_bytes_max: 32 * KIB,
            component_bytes_max: 64 * MIB,
            connections_max: 4096,
            followers_max: 10_000,
            shard_queue_calls_max: 1024,
            calls_in_flight_max: 16_384,
            calls_in_flight_bytes_max: 512 * MIB,
            instances_max: 5_000,
            busy_objects_max: 256,
            gateway_requests_max: 1_024,
            outgoing_requests_max: 8192,
            guests_memory_bytes_max: machine::memory_bytes() / 2,
            call_threads: cpus,
            cluster_threads: cpus.div_ceil(CPUS_PER_CLUSTER_THREAD),
            compilations_max: 1,
            compile_memory_bytes_max: 4096 * MIB,
            disk_low_bytes: SpaceWatermarks::default().low_bytes,
            disk_high_bytes: SpaceWatermarks::default().high_bytes,
            unflushed_bytes_max: StateOptions::default().unflushed_bytes_max,
            state_cache_bytes: (machine::memory_bytes() / 16).clamp(STATE_CACHE_BYTES_MIN, 128 * MIB),
            control_state_bytes_max: ControlLimits::default().state_bytes_max,
            workloads_max: ControlLimits::default().workloads_max,
        }
    }
}

impl Limits {
    /// Returns the limits for the control state.
    pub fn control(&self) -> ControlLimits {
        ControlLimits {
            state_bytes_max: self.control_state_bytes_max,
            workloads_max: self.workloads_max,
            ..ControlLimits::default()
        }
    }

    /// Returns `outgoing_requests_max`, but no more than a quarter of the process's file descriptors.
    pub fn outgoing_requests(&self) -> u64 {
        self.outgoing_requests_max.min(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4)
    }

    /// Returns the options for shard state.
    pub fn state(&self) -> StateOptions {
        StateOptions {
            unflushed_bytes_max: self.unflushed_bytes_max,
            cache_bytes: self.state_cache_bytes,
            ..StateOptions::default()
        }
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        check_range("limits.key_bytes_max", self.key_bytes_max, 1, 64 * KIB)?;
        check_range("limits.body_bytes_max", self.body_bytes_max, 1, 8 * MIB)?;
        check_range("limits.header_bytes_max", self.header_bytes_max, 4 * KIB, MIB)?;
        check_range("limits.component_bytes_max", self.component_bytes_max, 1, 1024 * MIB)?;
        check_range("limits.connections_max", self.connections_max, 1, 1_000_000)?;
        check_range("limits.followers_max", self.followers_max, 0, 1_000_000)?;
        check_range("limits.shard_queue_calls_max", self.shard_queue_calls_max, 1, 1_000_000)?;
        check_range("limits.calls_in_flight_max", self.calls_in_flight_max, 1, 10_000_000)?;
        check_range("limits.calls_in_flight_bytes_max", self.calls_in_flight_bytes_max, MIB, u64::MAX)?;
        check_range("limits.instances_max", self.instances_max, 1, 10_000_000)?;
        check_range("limits.busy_objects_max", self.busy_objects_max, 1, 10_000_000)?;
        check_range("limits.gateway_requests_max", self.gateway_requests_max, 1, 10_000_000)?;
        check_range("limits.outgoing_requests_max", self.outgoing_requests_max, 2, 1_000_000)?;
        check_range("limits.guests_memory_bytes_max", self.guests_memory_bytes_max, MIB, u64::MAX)?;
        check_range("limits.call_threads", self.call_threads, 1, THREADS_MAX)?;
        check_range("limits.cluster_threads", self.cluster_threads, 1, THREADS_MAX)?;
        check_range("limits.compilations_max", self.compilations_max, 1, 1024)?;
        check_range("limits.compile_memory_bytes_max", self.compile_memory_bytes_max, 256 * MIB, u64::MAX)?;
        check_range("limits.unflushed_bytes_max", self.unflushed_bytes_max, MIB, u64::MAX)?;
        check_range("limits.state_cache_bytes", self.state_cache_bytes, STATE_CACHE_BYTES_MIN, 1 << 40)?;
        check_range(
            "limits.control_state_bytes_max",
            self.control_state_bytes_max,
            MIB,
            STATE_BYTES_CEILING,
        )?;
        check_range("limits.workloads_max", self.workloads_max, 1, 1_000_000)?;
        check_range("limits.disk_low_bytes", self.disk_low_bytes, DISK_LOW_BYTES_MIN, 1 << 50)?;
        check_range("limits.disk_high_bytes", self.disk_high_bytes, self.disk_low_bytes, 1 << 50)
    }
}

/// Deadlines, leases and intervals, all measured on monotonic clocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timings {
    /// Call timeout if the caller does not specify one.
    pub call_default_ms: u64,
    /// Maximum timeout that a caller may request, so that no call waits forever.
    pub call_max_ms: u64,
    /// Time that a streamed body may stall in either direction before it is aborted, so that a dead or hung
    /// peer does not tie up an instance.
    pub body_idle_ms: u64,
    /// Time allowed for a client to send the request head. Slower connections are considered hostile.
    pub header_read_ms: u64,
    /// Idle timeout between requests on a connection. Longer than the ten minutes for which load balancers
    /// may keep idle connections, because a request that races with the close fails.
    pub keep_alive_ms: u64,
    /// Time that a deploy waits for all live nodes to compile and instantiate the component.
    pub deploy_confirm_ms: u64,
    /// Time allowed for one compilation before its process is killed.
    pub compile_ms: u64,
    /// Time that a node may serve after sending a lease renewal. Kept short, because a dead owner's shards
    /// wait this long. The leader's value applies to all nodes, so it can be changed one node at a time.
    pub lease_ms: u64,
    /// Time that the leader waits for all live nodes to seal before it continues without the unresponsive
    /// ones.
    pub ack_wait_ms: u64,
    /// Time that a planned change allows for in-flight calls to finish. Best effort.
    pub hold_ms: u64,
    /// Time that a planned change first waits for long calls. Covers most requests to other services, and
    /// keeps a drain short.
    pub move_wait_ms: u64,
    /// The Raft group's heartbeat interval. The leader grants leases for three intervals after the last
    /// heartbeat that a quorum acknowledged, so this also adds to failover time when the leader dies.
    pub heartbeat_ms: u64,
    /// Minimum time without a leader before a voter starts an election.
    pub election_min_ms: u64,
    /// Maximum time without a leader before a voter starts an election.
    pub election_max_ms: u64,
    /// Time without a packet after which a connection to another node is closed. An idle connection sends
    /// four keep-alives in this time.
    pub peer_idle_ms: u64,
    pub gossip_ms: u64,
    /// Time that a node with --bootstrap and a new disk listens for another cluster that expects a member at
    /// its address. Matches the longest delay between a peer's connection attempts. Skipped on loopback,
    /// where clusters are for experiments.
    pub bootstrap_listen_ms: u64,
    /// Initial backoff between join attempts.
    pub join_retry_min_ms: u64,
    /// Maximum backoff between join attempts.
    pub join_retry_max_ms: u64,
    /// Default lifetime of join tokens created through this node, rounded up to whole seconds.
    pub token_ms: u64,
    /// Time allowed during shutdown to hand over shards and finish calls before the node exits anyway.
    pub shutdown_ms: u64,
    /// Maximum time to keep serving during shutdown until the load balancers that poll `/readyz` have
    /// noticed.
    pub drain_ms: u64,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            call_default_ms: 10_000,
            call_max_ms: 60_000,
            body_idle_ms: 30_000,
            header_read_ms: 10_000,
            keep_alive_ms: 620_000,
            deploy_confirm_ms: 180_000,
            compile_ms: 120_000,
            lease_ms: 1_000,
            ack_wait_ms: 500,
            hold_ms: 100,
            move_wait_ms: 30_000,
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 500,
            peer_idle_ms: 4_000,
            gossip_ms: 1_000,
            bootstrap_listen_ms: 5_000,
            join_retry_min_ms: 1_000,
            join_retry_max_ms: 120_000,
            token_ms: 900_000,
            shutdown_ms: 10_000,
            drain_ms: 10_000,
        }
    }
}

impl Timings {
    /// Returns the shard protocol's timing. Values that are not configurable are derived from the configured
    /// ones.
    pub fn protocol(&self) -> Timing {
        let ms = Duration::from_millis;
        let timing = Timing::DEFAULT.with_lease(ms(self.lease_ms)).with_heartbeats(ms(self.heartbeat_ms));
        let (move_wait, leave_wait) =
            (ms(self.move_wait_ms), ms(self.move_wait_ms.min(self.shutdown_ms / 4)));
        let timing = Timing { move_wait, leave_wait, ..timing };
        timing.with_ack_wait(ms(self.ack_wait_ms)).with_hold(ms(self.hold_ms))
    }

    /// Returns the default lifetime of a join token.
    pub fn token_lifetime(&self) -> Duration {
        Duration::from_secs(self.token_ms.div_ceil(1000))
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        check_range("timings.call_default_ms", self.call_default_ms, 1, self.call_max_ms)?;
        check_range("timings.call_max_ms", self.call_max_ms, 1, 3_600_000)?;
        check_range("timings.body_idle_ms", self.body_idle_ms, 100, 3_600_000)?;
        check_range("timings.header_read_ms", self.header_read_ms, 100, 3_600_000)?;
        check_range("timings.keep_alive_ms", self.keep_alive_ms, 100, 86_400_000)?;
        check_range("timings.drain_ms", self.drain_ms, 0, 3_600_000)?;
        check_range("timings.lease_ms", self.lease_ms, 200, 60_000)?;
        check_range("timings.ack_wait_ms", self.ack_wait_ms, 10, 60_000)?;
        check_range("timings.hold_ms", self.hold_ms, 0, 10_000)?;
        check_range("timings.move_wait_ms", self.move_wait_ms, 0, 3_600_000)?;
        check_range("timings.heartbeat_ms", self.heartbeat_ms, 10, 10_000)?;
        check_range("timings.peer_idle_ms", self.peer_idle_ms, 1_000, 600_000)?;
        check_range("timings.gossip_ms", self.gossip_ms, 20, 60_000)?;
        check_range("timings.token_ms", self.token_ms, 1, 86_400_000)?;
        if self.election_min_ms < 2 * self.heartbeat_ms {
            return Err(ConfigError::Timing(
                "timings.election_min_ms must be at least twice timings.heartbeat_ms, \
                 or one late heartbeat starts an election",
            ));
        }
        if self.election_max_ms <= self.election_min_ms {
            return Err(ConfigError::Timing(
                "timings.election_max_ms must be greater than timings.election_min_ms to avoid split votes",
            ));
        }
        if self.join_retry_min_ms == 0 || self.join_retry_max_ms < self.join_retry_min_ms {
            return Err(ConfigError::Timing(
                "timings.join_retry_max_ms must be at least timings.join_retry_min_ms, which must be \
                 greater than 0",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        assert_eq!(Limits::default().validate(), Ok(()));
        assert_eq!(Timings::default().validate(), Ok(()));
    }

    #[test]
    fn rejects_election_timeout_near_heartbeat() {
        let timings = Timings { heartbeat_ms: 200, ..Timings::default() };
        assert!(matches!(timings.validate(), Err(ConfigError::Timing(_))));
    }

    #[test]
    fn derives_protocol_timing_from_config() {
        assert_eq!(Timings::default().protocol(), Timing::DEFAULT);
        let slow = Timings {
            heartbeat_ms: 1000,
            election_min_ms: 3000,
            election_max_ms: 5000,
            ..Timings::default()
        };
        assert_eq!(slow.validate(), Ok(()));
        let window = slow.protocol().quorum_window;
        assert!(
            window >= Duration::from_secs(2),
            "one heartbeat may be lost, and the next be late: {window:?}"
        );
    }

    #[test]
    fn rejects_default_timeout_above_max() {
        let timings = Timings { call_default_ms: 61_000, ..Timings::default() };
        assert!(matches!(timings.validate(), Err(ConfigError::OutOfRange { .. })));
    }
}
