//! Call statistics for the last few minutes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};

/// Returns recent call statistics.
pub const TRAFFIC: Endpoint<TrafficQuery, (), Traffic> = Endpoint::new(
    Verb::Get,
    "/v1/traffic",
    Reader,
    Cluster,
    "Get recent call counts, error counts and latencies for the cluster",
);

/// Options for traffic statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TrafficQuery {
    /// Return only calls counted by this node, and include `latencies`.
    pub here: bool,
}

/// Call statistics for the last few minutes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// The length of each interval, in seconds.
    pub every_seconds: u32,
    /// Consecutive intervals, oldest first. The current, incomplete interval is omitted.
    pub moments: Vec<TrafficMoment>,
    /// Statistics for each deployed workload over the last minute.
    pub workloads: Vec<WorkloadTraffic>,
    /// The nodes that did not report their statistics.
    pub not_counted_on: Vec<String>,
}

/// Statistics for the calls that finished in one interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrafficMoment {
    /// The start of the interval, in milliseconds since the Unix epoch.
    pub at_unix_ms: u64,
    /// The number of calls that nodes could not serve, and that never reached a component.
    pub refused: u64,
    /// Statistics for the calls that reached a component.
    #[serde(flatten)]
    pub counted: Counted,
}

/// Call statistics for one workload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkloadTraffic {
    /// The workload name.
    pub name: String,
    /// Call counts and latencies.
    #[serde(flatten)]
    pub counted: Counted,
}

/// Call counts and latencies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counted {
    /// The number of calls that ran a component.
    pub calls: u64,
    /// The number of calls in which the component failed. Requests that it rejected are not counted.
    pub errors: u64,
    /// The median latency, in milliseconds.
    pub p50_ms: Option<f64>,
    /// The 99th percentile latency, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The latency histogram, in ascending order. Included only with `here`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub latencies: Vec<LatencyCount>,
}

/// A bucket of the latency histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LatencyCount {
    /// The bucket's exclusive upper bound, in microseconds. Buckets are not cumulative.
    pub below_us: u64,
    /// The number of calls in the bucket.
    pub calls: u64,
}
