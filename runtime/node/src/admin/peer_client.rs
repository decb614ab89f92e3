//! Sends admin API requests to other nodes on behalf of a client, over HTTP and with the client's token. Each
//! node makes its own authorization decision, and a browser only needs to reach one node. The requests travel
//! over the peer link.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom::calls::router::streams;
use shardloom::cluster::ClusterClient;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::Endpoint;
use shardloom_protocol::peer::PeerRequest;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Tunnel;
use tokio::time::{Instant, timeout};

use crate::server::NodeServer;

/// Time allowed for another node to start its response. Short, because an operator is waiting.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a buffered response. Enough for ten minutes of traffic data for a hundred workloads.
const REPLY_BYTES_MAX: usize = 8 << 20;
/// Maximum line length in a streamed response. Guest log lines are shorter.
const LINE_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for other nodes' admin APIs that uses the original client's credentials.
#[derive(Clone)]
pub struct PeerApiClient {
    cluster: Arc<ClusterClient>,
    authorization: HeaderValue,
}

impl PeerApiClient {
    /// Creates a client with the request's credentials. Fails if the request has no token.
    pub fn from_parts(parts: &Parts, server: &NodeServer) -> Result<PeerApiClient, Problem> {
        let authorization = parts.headers.get(header::AUTHORIZATION).cloned();
        let missing_token = || Problem::new(Code::Unauthenticated, "no token was provided");
        Ok(PeerApiClient {
            cluster: Arc::clone(&server.cluster),
            authorization: authorization.ok_or_else(missing_token)?,
        })
    }

    /// Calls an endpoint on `node` and parses the response. Errors are human-readable messages.
    pub async fn get<Q: Serialize, R: DeserializeOwned>(
        &self,
        view: &View,
        node: NodeId,
        endpoint: &Endpoint<Q, (), R>,
        parameter: &str,
        query: &Q,
    ) -> Result<R, String> {
        let reply = async {
            let mut response = self.send_get(view, node, &endpoint.target(parameter, query)).await?;
            let body = Limited::new(response.body, REPLY_BYTES_MAX).collect();
            let body = drive(&mut response.connection, body).await;
            let body = body.map_err(|error| error.to_string())?.to_bytes();
            serde_json::from_slice(&body).map_err(|error| error.to_string())
        };
        timeout(RESPONSE_TIMEOUT, reply).await.unwrap_or_else(|_| Err("the request timed out".into()))
    }

    /// Requests `target` from a node and streams the response line by line. Errors are human-readable
    /// messages.
    pub async fn lines(&self, view: &View, node: NodeId, target: &str) -> Result<ResponseLines, String> {
        let response = timeout(RESPONSE_TIMEOUT, self.send_get(view, node, target)).await;
        let PeerResponse { body, connection } =
            response.unwrap_or_else(|_| Err("the request timed out".into()))?;
        Ok(ResponseLines { body, connection, buffer: BytesMut::new() })
    }

    async fn send_get(&self, view: &View, node: NodeId, target: &str) -> Result<PeerResponse, String> {
        let address =
            view.members.get(&node).map(|member| &*member.http).ok_or("the node is not a member")?;
        let request = Request::get(target)
            .header(header::HOST, address)
            .header(header::AUTHORIZATION, &self.authorization)
            .header(header::CONNECTION, "close")
            .body(Empty::new())
            .map_err(|error| error.to_string())?;
        let tunnel = self.cluster.tunnel(node, Instant::now() + RESPONSE_TIMEOUT).await;
        let mut tunnel = tunnel.map_err(|error| error.to_string())?;
        streams::write_request(&mut tunnel, &PeerRequest::AdminApi)
            .await
            .map_err(|error| error.to_string())?;
        send_request(tunnel, request).await
    }
}

/// A response body, and the connection future that must be polled to receive it.
struct PeerResponse {
    body: Incoming,
    connection: BoxFuture<'static, ()>,
}

async fn send_request(stream: Tunnel, request: Request<Empty<Bytes>>) -> Result<PeerResponse, String> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    // Fused, because it is polled again after it completes.
    let mut connection = connection.map(drop).fuse().boxed();
    let response = drive(&mut connection, sender.send_request(request)).await;
    let response = response.map_err(|error| error.to_string())?;
    match response.status().is_success() {
        true => Ok(PeerResponse { body: response.into_body(), connection }),
        false => Err(format!("the node returned {}", response.status())),
    }
}

/// Awaits `future` while polling the connection.
async fn drive<T>(connection: &mut BoxFuture<'static, ()>, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    tokio::select! {
        output = &mut future => output,
        () = connection => future.await,
    }
}

/// A streamed response, read line by line.
pub struct ResponseLines {
    body: Incoming,
    connection: BoxFuture<'static, ()>,
    buffer: BytesMut,
}

impl ResponseLines {
    /// Returns the next complete line, including its newline, or `None` at the end of the response.
    pub async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return Some(self.buffer.split_to(end + 1).freeze());
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                return None;
            }
            let frame = drive(&mut self.connection, self.body.frame()).await;
            if let Ok(part) = frame?.ok()?.into_data() {
                self.buffer.extend_from_slice(&part);
            }
        }
    }
}

impl FromRequestParts<Arc<NodeServer>> for PeerApiClient {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<NodeServer>,
    ) -> Result<PeerApiClient, Problem> {
        PeerApiClient::from_parts(parts, server)
    }
}
