//! Liveness and readiness checks for load balancers and monitors.

use crate::endpoint::{Content, Endpoint, EndpointScope, Verb};

const TEXT: Content = Content::Bytes("text/plain");

/// Checks that the process responds.
pub const HEALTHZ: Endpoint = Endpoint::public(Verb::Get, "/healthz", "Check that the process is responsive")
    .with_response_content(TEXT);
/// Checks that the node is serving.
pub const READYZ: Endpoint =
    Endpoint::public(Verb::Get, "/readyz", "Check that the node has a lease and a committed shard map")
        .with_response_content(TEXT);
/// Returns Prometheus metrics.
pub const METRICS: Endpoint = Endpoint::new(
    Verb::Get,
    "/metrics",
    shardloom_control::TokenRole::Reader,
    EndpointScope::Cluster,
    "Get Prometheus metrics",
)
.with_response_content(Content::Bytes("application/openmetrics-text"));
