//! A mock node that records requests and sends scripted responses.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const CLUSTER_HEADER: &str = "shardloom-cluster";

/// A mock node's response to a call.
#[derive(Debug, Clone)]
pub(crate) enum MockResponse {
    /// Reports that `node` ran the call on `shard` in `epoch`.
    Success { node: u64, shard: u32, epoch: u64, http: Option<SocketAddr> },
    /// Responds with a problem document.
    Problem { status: u16, code: &'static str, executed: &'static str, retryable: bool },
    /// Responds with this status and body, without any Shardloom headers.
    Raw(u16, String),
    /// Reads the request and closes the connection.
    HangUp,
    /// Reads the request and never responds.
    Hang,
    /// Opens a feed with these lines.
    Events(String, FeedEnding),
    /// Adds this cluster ID to a response, and rejects requests for other clusters.
    InCluster(&'static str, Box<MockResponse>),
}

/// The behavior of a feed after it has sent its lines.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FeedEnding {
    End,
    Break,
    StayOpen,
}

/// A mock node. It stops when dropped.
#[derive(Debug)]
pub(crate) struct MockNode {
    pub(crate) address: SocketAddr,
    log: Arc<Mutex<RequestLog>>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct RequestLog {
    calls: Vec<ReceivedCall>,
    connections: usize,
    closed: usize,
}

/// A call that a mock node received.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedCall {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// Chooses a response from the path and the number of earlier calls.
pub(crate) type Script = Arc<dyn Fn(&str, usize) -> MockResponse + Send + Sync>;

impl MockNode {
    /// Starts a node that gives the same response to every call.
    pub(crate) async fn always(response: MockResponse) -> MockNode {
        MockNode::scripted(move |_, _| response.clone()).await
    }

    /// Starts a node that responds according to `script`.
    pub(crate) async fn scripted(
        script: impl Fn(&str, usize) -> MockResponse + Send + Sync + 'static,
    ) -> MockNode {
        MockNode::with_listener(TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port"), script)
    }

    /// Starts a node on an existing listener.
    pub(crate) fn with_listener(
        listener: TcpListener,
        script: impl Fn(&str, usize) -> MockResponse + Send + Sync + 'static,
    ) -> MockNode {
        let address = listener.local_addr().expect("a listener has an address");
        let (log, script): (_, Script) = (Arc::<Mutex<RequestLog>>::default(), Arc::new(script));
        let mut tasks = JoinSet::new();
        let shared = Arc::clone(&log);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((io, _)) = listener.accept().await {
                shared.lock().expect("no script panics").connections += 1;
                let (log, script) = (Arc::clone(&shared), Arc::clone(&script));
                let service =
                    service_fn(move |request| respond(request, Arc::clone(&log), Arc::clone(&script)));
                let log = Arc::clone(&shared);
                connections.spawn(async move {
                    // Fails if the script hangs up.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(io), service).await;
                    log.lock().expect("no script panics").closed += 1;
                });
            }
        });
        MockNode { address, log, _tasks: tasks }
    }

    /// Returns the calls received so far.
    pub(crate) fn calls(&self) -> Vec<ReceivedCall> {
        self.log.lock().expect("no script panics").calls.clone()
    }

    /// Returns the number of connections accepted so far.
    pub(crate) fn connections(&self) -> usize {
        self.log.lock().expect("no script panics").connections
    }

    /// Returns the number of connections closed so far.
    pub(crate) fn closed(&self) -> usize {
        self.log.lock().expect("no script panics").closed
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// An address with no listener. The kernel never assigns port 1 as an ephemeral port.
pub(crate) const UNREACHABLE_URL: &str = "http://127.0.0.1:1";

async fn respond(
    request: Request<Incoming>,
    log: Arc<Mutex<RequestLog>>,
    script: Script,
) -> Result<Response<Either<Full<Bytes>, FeedBody>>, HangUp> {
    let (head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or_else(String::new, ToString::to_string);
    let body = body.collect().await.map_err(|_| HangUp)?.to_bytes();
    let intended_cluster = head.headers.get(CLUSTER_HEADER).cloned();
    let earlier_calls = {
        let mut log = log.lock().expect("no script panics");
        log.calls.push(ReceivedCall {
            method: head.method,
            path: path.clone(),
            headers: head.headers,
            body: body.clone(),
        });
        log.calls.len() - 1
    };
    let (mut response, mut scripted) = (Response::builder(), script(&path, earlier_calls));
    if let MockResponse::InCluster(id, inner) = scripted {
        response = response.header(CLUSTER_HEADER, id);
        scripted = match intended_cluster {
            Some(intended) if intended != id => {
                MockResponse::Problem { status: 421, code: "wrong-cluster", executed: "no", retryable: false }
            }
            _ => *inner,
        };
    }
    let response = match scripted {
        MockResponse::Success { node, shard, epoch, http } => {
            let mut response = response
                .header("shardloom-node", format!("{node:016x}"))
                .header("shardloom-shard", shard)
                .header("shardloom-epoch", epoch)
                .header("shardloom-workload-version", 1);
            if let Some(http) = http {
                response = response.header("shardloom-node-http", http.to_string());
            }
            response.body(Full::new(body))
        }
        MockResponse::Problem { status, code, executed, retryable } => {
            let body = json!({
                "status": status, "code": code, "title": "A problem", "detail": "in a test",
                "executed": executed, "retryable": retryable, "epoch": 1,
            });
            let kind = "application/problem+json";
            response.status(status).header("content-type", kind).body(Full::new(body.to_string().into()))
        }
        MockResponse::Raw(status, text) => response.status(status).body(Full::new(text.into())),
        MockResponse::HangUp | MockResponse::InCluster(..) => return Err(HangUp),
        MockResponse::Hang => std::future::pending().await,
        MockResponse::Events(lines, ending) => {
            let body = Either::Right(FeedBody { lines: Some(lines.into()), is_flushed: false, ending });
            return Ok(response
                .header("content-type", "text/event-stream")
                .body(body)
                .expect("the response is valid"));
        }
    };
    Ok(response.expect("what scripts say makes a response").map(Either::Left))
}

struct FeedBody {
    lines: Option<Bytes>,
    is_flushed: bool,
    ending: FeedEnding,
}

impl Body for FeedBody {
    type Data = Bytes;
    type Error = HangUp;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HangUp>>> {
        if let Some(lines) = self.lines.take() {
            return Poll::Ready(Some(Ok(Frame::data(lines))));
        }
        // The server flushes only when the body returns `Pending`.
        if !std::mem::replace(&mut self.is_flushed, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match self.ending {
            FeedEnding::End => Poll::Ready(None),
            FeedEnding::Break => Poll::Ready(Some(Err(HangUp))),
            FeedEnding::StayOpen => Poll::Pending,
        }
    }
}

/// Closes the connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("as the script says")]
struct HangUp;
