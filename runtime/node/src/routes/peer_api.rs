//! Serves the admin API requests that another node sends on behalf of its client. They arrive over the peer
//! link, which does not depend on the HTTPS certificates, and carry the client's token.

use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use shardloom_api as api;
use shardloom_transport::Tunnel;
use tower::Service;

use crate::admin::objects::location as object_location;
use crate::admin::{logs, traffic};
use crate::ingress::table::RouteTable;
use crate::server::NodeServer;

/// Serves one request.
pub(crate) async fn serve(server: Arc<NodeServer>, mut tunnel: Tunnel, idle_max: Duration) {
    let table = RouteTable::new(Arc::clone(&server))
        .serve(&api::traffic::TRAFFIC, traffic::traffic)
        .serve(&api::logs::LOGS, logs::logs)
        .serve(&api::location::LOCATION, object_location::locate);
    let router: axum::Router = table.into_router().0.with_state(server);
    let service = service_fn(move |request| router.clone().call(request));
    let stopped = tunnel.stopped();
    let connection =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(&mut tunnel), service);
    if connection.await.is_ok() {
        // The response may be in transit until the other node closes its end.
        let _ = tokio::time::timeout(idle_max, stopped).await;
    }
}
