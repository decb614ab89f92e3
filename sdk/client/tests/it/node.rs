//! A node of the test's own: it listens, counts what it gets, and answers what it was told to.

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

/// What a node does with a call.
#[derive(Debug, Clone)]
pub(crate) enum Answer {
    /// Answers that this node has run it, on the shard and under the epoch.
    Ran { node: u64, shard: u32, epoch: u64, http: Option<SocketAddr> },
    /// Answers with a problem.
    Problem { status: u16, code: &'static str, executed: &'static str, retryable: bool },
    /// Answers as no node does.
    Words(u16, String),
    /// Takes it, and closes the connection.
    HangUp,
    /// Takes it, and says nothing as long as the test lasts.
    Silence,
    /// Opens a feed with these lines.
    Events(String, Then),
}

/// What a feed does after its lines.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Then {
    End,
    Break,
    Stay,
}

/// A node; it ends with the test.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    seen: Arc<Mutex<Seen>>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Seen {
    calls: Vec<Call>,
    connections: usize,
    closed: usize,
}

/// A call that came to a node.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// What a node answers, by the path and by how many calls came before.
pub(crate) type Script = Arc<dyn Fn(&str, usize) -> Answer + Send + Sync>;

impl Node {
    /// A node that answers each call alike.
    pub(crate) async fn that(answer: Answer) -> Node {
        Node::by(move |_, _| answer.clone()).await
    }

    /// A node that answers by a script.
    pub(crate) async fn by(script: impl Fn(&str, usize) -> Answer + Send + Sync + 'static) -> Node {
        Node::on(TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port"), script)
    }

    /// A node at a place that was taken before.
    pub(crate) fn on(
        listener: TcpListener,
        script: impl Fn(&str, usize) -> Answer + Send + Sync + 'static,
    ) -> Node {
        let address = listener.local_addr().expect("a listener has an address");
        let (seen, script): (_, Script) = (Arc::<Mutex<Seen>>::default(), Arc::new(script));
        let mut tasks = JoinSet::new();
        let shared = Arc::clone(&seen);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((io, _)) = listener.accept().await {
                shared.lock().expect("no script panics").connections += 1;
                let (seen, script) = (Arc::clone(&shared), Arc::clone(&script));
                let service =
                    service_fn(move |request| answer(request, Arc::clone(&seen), Arc::clone(&script)));
                let seen = Arc::clone(&shared);
                connections.spawn(async move {
                    // It ends with an error where the script hangs up.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(io), service).await;
                    seen.lock().expect("no script panics").closed += 1;
                });
            }
        });
        Node { address, seen, _tasks: tasks }
    }

    /// What came so far.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.seen.lock().expect("no script panics").calls.clone()
    }

    /// How many connections were made so far.
    pub(crate) fn connections(&self) -> usize {
        self.seen.lock().expect("no script panics").connections
    }

    /// How many of them have ended.
    pub(crate) fn closed(&self) -> usize {
        self.seen.lock().expect("no script panics").closed
    }

    /// The base URL.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// An address at which nobody listens: no kernel gives such a port to whoever asks for none.
pub(crate) const NOBODY: &str = "http://127.0.0.1:1";

async fn answer(
    request: Request<Incoming>,
    seen: Arc<Mutex<Seen>>,
    script: Script,
) -> Result<Response<Either<Full<Bytes>, Lines>>, HangUp> {
    let (head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or_else(String::new, ToString::to_string);
    let body = body.collect().await.map_err(|_| HangUp)?.to_bytes();
    let before = {
        let mut seen = seen.lock().expect("no script panics");
        seen.calls.push(Call {
            method: head.method,
            path: path.clone(),
            headers: head.headers,
            body: body.clone(),
        });
        seen.calls.len() - 1
    };
    let response = Response::builder();
    let response = match script(&path, before) {
        Answer::Ran { node, shard, epoch, http } => {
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
        Answer::Problem { status, code, executed, retryable } => {
            let body = json!({
                "status": status, "code": code, "title": "A problem", "detail": "in a test",
                "executed": executed, "retryable": retryable, "epoch": 1,
            });
            let kind = "application/problem+json";
            response.status(status).header("content-type", kind).body(Full::new(body.to_string().into()))
        }
        Answer::Words(status, words) => response.status(status).body(Full::new(words.into())),
        Answer::HangUp => return Err(HangUp),
        Answer::Silence => std::future::pending().await,
        Answer::Events(lines, then) => {
            let body = Either::Right(Lines { lines: Some(lines.into()), is_flushed: false, then });
            return Ok(response
                .header("content-type", "text/event-stream")
                .body(body)
                .expect("it is a response"));
        }
    };
    Ok(response.expect("what scripts say makes a response").map(Either::Left))
}

/// The body of a feed.
struct Lines {
    lines: Option<Bytes>,
    is_flushed: bool,
    then: Then,
}

impl Body for Lines {
    type Data = Bytes;
    type Error = HangUp;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HangUp>>> {
        if let Some(lines) = self.lines.take() {
            return Poll::Ready(Some(Ok(Frame::data(lines))));
        }
        // The server writes what it has only when the body waits.
        if !std::mem::replace(&mut self.is_flushed, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match self.then {
            Then::End => Poll::Ready(None),
            Then::Break => Poll::Ready(Some(Err(HangUp))),
            Then::Stay => Poll::Pending,
        }
    }
}

/// The connection closes without an answer.
#[derive(Debug, thiserror::Error)]
#[error("as the script says")]
struct HangUp;
