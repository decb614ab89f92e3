//! Serves requests before the node has joined its cluster, while it waits for other nodes or for an operator
//! to admit it.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::Listener;
use prometheus_client::metrics::gauge::Gauge;
use shardloom::config::NodeConfig;
use shardloom::problem::{Code, Problem};
use shardloom_api::health::{HEALTHZ, METRICS, READYZ};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use super::calls::grpc;
use super::connection::{self, TlsMode};
use super::connection_limits::connection_limits;
use super::paths::CALL_PREFIX;
use crate::server::shutdown::Shutdown;

/// Delay before the startup server begins accepting. Most starts finish sooner, and clients that connected
/// meanwhile are then served by the node itself.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// Additional time that a call waits for the node to join, equal to the default call timeout. Proxies without
/// readiness checks send calls to a starting node and would pass a rejection on to the client.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Yields the node's routes once it has joined.
pub(crate) type RoutesReceiver = watch::Receiver<Option<Router>>;

/// Serves `/healthz`, holds calls until the node has joined, and rejects everything else, until
/// `shutdown.close`.
pub(crate) async fn serve<L>(
    listener: L,
    config: &NodeConfig,
    tls_mode: TlsMode,
    shutdown: Shutdown,
    node: RoutesReceiver,
) where
    L: Listener<Addr = SocketAddr>,
{
    if shutdown.close.run_until_cancelled(sleep(STARTUP_GRACE)).await.is_some() {
        // Close each connection after its response, so that the client reconnects to the node's real server.
        shutdown.drain.cancel();
        let healthz = get(|| async { health_response(false) });
        let routes =
            Router::new().route(HEALTHZ.path, healthz).fallback(move |request| handle(node, request));
        let limits = connection_limits(&config.limits, &config.timings, Gauge::default(), tls_mode);
        connection::serve(listener, routes, limits, shutdown).await;
    }
}

/// Returns whether a path may belong to a workload. A workload with its own host can have any path.
fn is_call(path: &str) -> bool {
    let call_prefixes = [CALL_PREFIX, "/v1/send/", "/v1/sent/"];
    let node_prefixes = ["/v1/", "/page/", READYZ.path, METRICS.path];
    call_prefixes.iter().any(|prefix| path.starts_with(prefix))
        || (path != "/" && !node_prefixes.iter().any(|prefix| path.starts_with(prefix)))
}

async fn handle(node: RoutesReceiver, request: Request) -> Response {
    if !is_call(request.uri().path()) {
        return not_joined();
    }
    match wait_for_routes(node).await {
        Some(routes) => routes.oneshot(request).await.into_response(),
        None => grpc::translate_error(not_joined(), grpc::content_type(request.headers())),
    }
}

async fn wait_for_routes(mut node: RoutesReceiver) -> Option<Router> {
    timeout(JOIN_TIMEOUT, node.wait_for(Option::is_some)).await.ok()?.ok()?.clone()
}

fn not_joined() -> Response {
    let message =
        "the node has not joined its cluster yet: it is waiting for other members, or to be admitted";
    Problem::new(Code::NoLeader, message).into_response()
}

/// Returns the response of `/healthz`.
pub(crate) fn health_response(has_lease: bool) -> Response {
    let lease = if has_lease { "live" } else { "none" };
    ([("shardloom-lease", lease)], "ok\n").into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn post(path: &str) -> Request {
        Request::post(path).body(Body::empty()).unwrap()
    }

    #[tokio::test]
    async fn only_calls_wait_for_startup() {
        let (routes_sender, node) = watch::channel(None);
        for path in ["/readyz", "/v1/status", "/"] {
            assert_eq!(handle(node.clone(), post(path)).await.status(), 503, "{path}");
        }
        for path in ["/v1/call/counter/k?method=add", "/w/site/", "/cart"] {
            routes_sender.send_replace(None);
            let finish_startup =
                async { routes_sender.send_replace(Some(Router::new().fallback(async || "done"))) };
            let (reply, _) = tokio::join!(biased; handle(node.clone(), post(path)), finish_startup);
            assert_eq!(reply.status(), 200, "{path}");
        }
    }
}
