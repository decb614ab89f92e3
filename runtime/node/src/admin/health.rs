//! `/healthz`, `/readyz` and `/metrics`: per-node endpoints for load balancers and Prometheus.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use shardloom::cluster::tolerance;
use shardloom_objects::rows::RowKind;

use crate::admin::status::state_limit;
use crate::ingress::auth::CATCH_UP_TIMEOUT;
use crate::ingress::connection::RemoteAddr;
use crate::ingress::startup::health_response;
use crate::objects::timers::warnings::count_rows;
use crate::server::NodeServer;

/// `GET /healthz`: succeeds as long as the process is running. A header lets clients leave a former owner
/// that is cut off from its cluster.
pub async fn healthz(State(server): State<Arc<NodeServer>>) -> Response {
    health_response(server.cluster.view().lease_live)
}

/// Length of the `User-Agent` prefix used to distinguish probes from the same IP address.
const AGENT_CHARS_MAX: usize = 80;

/// `GET /readyz`: succeeds if the node is serving, that is, it has a lease, a shard map and the deployed
/// components, and is not shutting down.
pub async fn readyz(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let remote_ip = request.extensions().get::<RemoteAddr>().map(|RemoteAddr(address)| address.ip());
    let agent = request.headers().get(header::USER_AGENT).map(|agent| agent.as_bytes());
    let agent = agent.map(|agent| String::from_utf8_lossy(agent).chars().take(AGENT_CHARS_MAX).collect());
    server.probes.record((remote_ip, agent.unwrap_or_default()), server.is_shutting_down(), Instant::now());
    let shutting_down = server.is_shutting_down();
    // During a leader change, all nodes briefly lack a lease. If they reported that, load balancers that act
    // on a single failed probe would have no backends left, so the probe waits instead.
    let deadline =
        tokio::time::Instant::now() + if shutting_down { Duration::ZERO } else { CATCH_UP_TIMEOUT };
    let view = server.cluster.view_when(|view| view.lease_live, deadline).await;
    let reason = if shutting_down {
        "the node is shutting down"
    } else if server.cluster.is_removed(view.this_node) {
        "the node was removed from the cluster"
    } else if !view.lease_live {
        "the node has no lease"
    } else if view.epoch().0 == 0 {
        "no shard map is committed"
    } else if let Some(reason) = server.component_readiness().unready_reason() {
        reason
    } else {
        return "ready\n".into_response();
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

/// `GET /metrics`
pub async fn metrics(State(server): State<Arc<NodeServer>>) -> Response {
    let task_server = Arc::clone(&server);
    // This may block on the disk. If it fails, the values from the previous scrape are reported.
    let _ = tokio::task::spawn_blocking(move || observe_states(&task_server)).await;
    let view = server.cluster.view();
    server.metrics.tolerance.observe(&tolerance::assess(&server.cluster, &view, view.lease_live).tolerance);
    server.metrics.moves.observe(server.cluster.total_progress());
    server.metrics.last_backup.set((view.last_backup_unix_ms.unwrap_or(0) / 1_000).cast_signed());
    server.metrics.certificate_expiry.set((server.certificate.unix_ms() / 1_000).cast_signed());
    server
        .metrics
        .fenced_workloads
        .set(view.workloads.keys().filter(|name| view.fences.covers(name)).count() as i64);
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([("content-type", kind)], server.metrics.to_text()).into_response()
}

fn observe_states(server: &NodeServer) {
    let dead_letters = [
        count_rows(
            server,
            &server.router.follow_up.deliveries.dead_letters,
            RowKind::MessageDeadLetter as u8,
        ),
        count_rows(server, &server.router.follow_up.timer_queue.dead_letters, RowKind::TimerDeadLetter as u8),
    ];
    let used = state_limit::local_fullest(server)
        .into_iter()
        .map(|usage| (usage.workload.clone(), state_limit::used_fraction(&usage)));
    server.metrics.workloads.observe_states(dead_letters, &used.collect());
    server.metrics.workloads.observe_subscribers(|workload| server.subscriptions.limiter.count(workload));
}
