//! `GET /v1/logs?workload=NAME&level=warn&tail=N&follow=true`: the log output of this node's guests, one JSON
//! object per line. With `everywhere=true`, the output of all nodes.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{RawQuery, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, BoxStream, StreamExt};
use shardloom::calls::records::failures::OTHER_FAILURE;
use shardloom::guests::log_lines::RETAINED_MAX;
use shardloom::problem::Problem;
use shardloom_api::logs::{LOGS, LogLine, LogNews, LogQuery};
use shardloom_control::TokenRole;
use shardloom_sharding::ids::NodeId;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use super::peer_client::PeerApiClient;
use crate::ingress::admin_request::parse_query;
use crate::ingress::auth::Authorized;
use crate::server::NodeServer;

/// The state of one client's log stream.
struct LogStream {
    node: String,
    filter: LogQuery,
    backlog: VecDeque<Arc<LogLine>>,
    live: Option<broadcast::Receiver<Arc<LogLine>>>,
    role: TokenRole,
    server: Arc<NodeServer>,
}

/// `GET /v1/logs`
pub async fn logs(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    RawQuery(filter): RawQuery,
    peers: PeerApiClient,
) -> Result<Response, Problem> {
    let filter: LogQuery = parse_query(filter.as_deref().unwrap_or_default())?;
    let remote_streams = match filter.everywhere {
        true => peer_streams(&server, &peers, &filter),
        false => Vec::new(),
    };
    let tail = filter.tail.unwrap_or(RETAINED_MAX);
    let role = authorization.role();
    let (backlog, live) = server.guests.lines().subscribe(tail, |line| filter.matches(&redact(role, line)));
    let state = LogStream {
        node: server.cluster.view().this_node.to_string(),
        backlog: backlog.into(),
        live: filter.follow.then_some(live),
        filter,
        role,
        server,
    };
    let local_stream =
        stream::unfold(state, async |mut state| Some((to_json_line(&state.next().await?), state)));
    let lines = stream::select_all(remote_streams.into_iter().chain([local_stream.boxed()]))
        .map(Ok::<Bytes, Infallible>);
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

/// Redacts a line for the given role. Keys may be secrets (session keys, for example), and paths and a
/// component's responses may contain them.
fn redact(role: TokenRole, line: &LogLine) -> LogLine {
    let mut line = line.clone();
    if let Some(failure) = line.failure.as_mut().filter(|_| role < TokenRole::Deployer) {
        (failure.key, failure.method) = (None, None);
        if line.context == OTHER_FAILURE {
            line.message = format!("{}: {}", failure.id, failure.outcome);
        }
    }
    line
}

/// Returns one log stream for each other node.
fn peer_streams(
    server: &Arc<NodeServer>,
    peers: &PeerApiClient,
    filter: &LogQuery,
) -> Vec<BoxStream<'static, Bytes>> {
    let view = server.cluster.view();
    let target = LOGS.target("", &LogQuery { everywhere: false, ..filter.clone() });
    let nodes = view.members.keys().filter(|node| **node != view.this_node);
    let follow = filter.follow;
    let lines = |node: &NodeId| {
        let (view, peers, target, node) = (Arc::clone(&view), peers.clone(), target.clone(), *node);
        let missing =
            move |missing: String| to_json_line(&LogNews::Missing { node: node.to_string(), missing });
        let connect = async move {
            match peers.lines(&view, node, &target).await {
                Ok(lines) => {
                    let lines = stream::unfold(lines, async |mut lines| Some((lines.next().await?, lines)));
                    // Tell a following client that this node's stream has ended.
                    let end =
                        follow.then(|| missing("the log stream ended; reconnect to continue".to_owned()));
                    lines.chain(stream::iter(end)).boxed()
                }
                Err(reason) => stream::iter([missing(reason)]).boxed(),
            }
        };
        let close_signal = server.close_token().clone().cancelled_owned();
        stream::once(connect).flatten().take_until(close_signal).boxed()
    };
    nodes.map(lines).collect()
}

/// Serializes one line of the response. Serialization cannot fail.
fn to_json_line(item: &LogNews) -> Bytes {
    let mut line = serde_json::to_vec(item).unwrap_or_default();
    line.push(b'\n');
    line.into()
}

impl LogStream {
    async fn next(&mut self) -> Option<LogNews> {
        if let Some(line) = self.backlog.pop_front() {
            return self.filter_line(&line);
        }
        let close_token = self.server.close_token().clone();
        loop {
            let live = self.live.as_mut()?;
            let receive_result = tokio::select! {
                receive_result = live.recv() => receive_result,
                () = close_token.cancelled() => return None,
            };
            match receive_result {
                Ok(line) => {
                    if let Some(item) = self.filter_line(&line) {
                        return Some(item);
                    }
                }
                // Tell a slow reader how many lines it missed.
                Err(RecvError::Lagged(missed)) => {
                    return Some(LogNews::Missed { node: self.node.clone(), missed });
                }
                Err(RecvError::Closed) => return None,
            }
        }
    }

    /// Returns the line, redacted for this reader, if it matches the filter.
    fn filter_line(&self, line: &LogLine) -> Option<LogNews> {
        let line = LogLine { node: self.node.clone(), ..redact(self.role, line) };
        self.filter.matches(&line).then(|| LogNews::Line(Box::new(line)))
    }
}
