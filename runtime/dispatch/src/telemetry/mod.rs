//! Monitoring: [`metrics`] for Prometheus, and [`traces`] for OpenTelemetry.
//!
//! [`workload_metrics`], [`method_metrics`], [`cluster_changes`], `disk_and_net` and `threads_in_use` add
//! their own series.

pub mod cluster_changes;
pub mod disk_and_net;
pub mod latencies;
pub mod method_metrics;
pub mod metrics;
pub mod threads_in_use;
pub mod traces;
pub mod workload_metrics;
