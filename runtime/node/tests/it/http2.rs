//! HTTP/2 requests, which share a connection and must not block each other.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::{Request, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use shardloom::config::limits::Limits;
use shardloom_sharding::key::shard_of_str;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, long_timeouts};
use crate::wait::until;

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// An executor for the client's background tasks.
#[derive(Clone, Default)]
struct TrackedExecutor(TaskTracker);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for TrackedExecutor {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Opens a connection, which closes when the returned tasks are dropped. Its small stream window lets only a
/// few frames of each reply arrive before they are read.
async fn connect(cluster: &TestCluster) -> (http2::SendRequest<Body>, JoinSet<()>) {
    let stream = TcpStream::connect(cluster.address(0)).await.unwrap();
    let mut builder = http2::Builder::new(TrackedExecutor::default());
    builder.initial_stream_window_size(64 << 10);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { drop(connection.await) });
    (sender, tasks)
}

fn post(path: &str, body: Body) -> Request<Body> {
    Request::post(format!("http://shop.example{path}")).body(body).unwrap()
}

async fn deploy(client: &Client, component: &str, http: Value) {
    let manifest = json!({ "component": client.upload(&guest(component)).await, "http": http });
    let reply =
        client.admin("PUT", &format!("/v1/workloads/{component}"), manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_requests_share_one_connection() {
    let cluster = TestCluster::start(1).await;
    deploy(&cluster.client(0), "web-faulty", json!({ "key_from": "path:1" })).await;
    let (sender, _tasks) = connect(&cluster).await;
    let requests = (0..50).map(|number| {
        let mut sender = sender.clone();
        async move {
            let uri = format!("http://shop.example/w/web-faulty/seen?{number}");
            let request = Request::get(uri).body(Empty::new().boxed_unsync()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!((response.status().as_u16(), response.version()), (200, Version::HTTP_2));
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let body_text = String::from_utf8_lossy(&body).into_owned();
            assert!(
                body_text.contains("shop.example") && body_text.contains(&format!("/seen?{number}\"")),
                "{body_text}"
            );
        }
    });
    join_all(requests).await;
}

/// The chunk size of the blocked uploads.
const PART_BYTES: usize = 64 << 10;
/// The number of chunks of an upload that are sent even if nothing reads it.
const PARTS_AHEAD: usize = 7;

#[tokio::test(flavor = "multi_thread")]
async fn blocked_uploads_do_not_stall_connection() {
    let cluster = TestCluster::start(1).await;
    deploy(&cluster.client(0), "web-stream", json!({ "key_from": "header:x-key", "bodies": "streamed" }))
        .await;
    let (mut sender, _tasks) = connect(&cluster).await;
    let upload = |key: &str, body| {
        let mut request = post("/w/web-stream/count", body);
        request.headers_mut().insert("x-key", key.parse().unwrap());
        request
    };
    let shard = |key: &str| shard_of_str(key, SHARDS);
    let free = (0..).map(|number| format!("free-{number}")).find(|key| shard(key) != shard("busy")).unwrap();
    // The guest waits for the rest of the first upload, and the other uploads wait for the guest.
    let sent_parts: Vec<_> = (0..4).map(|_| Arc::new(AtomicUsize::new(0))).collect();
    let blocked_uploads: Vec<_> = sent_parts
        .iter()
        .map(|sent_parts| {
            let sent_parts = Arc::clone(sent_parts);
            let parts = stream::repeat(Bytes::from_static(&[b'x'; PART_BYTES])).take(100).map(move |part| {
                sent_parts.fetch_add(1, Ordering::Relaxed);
                Ok(Frame::data(part))
            });
            let body = StreamBody::new(parts.chain(stream::pending())).boxed_unsync();
            sender.send_request(upload("busy", body))
        })
        .collect();
    until("what has room of them has come", || {
        sent_parts.iter().all(|sent_parts| sent_parts.load(Ordering::Relaxed) >= PARTS_AHEAD)
    })
    .await;
    let large = Full::from(vec![b'x'; 4 << 20]).boxed_unsync();
    let count_reply = sender.send_request(upload(&free, large)).await.unwrap();
    assert_eq!(count_reply.status(), 200);
    assert_eq!(count_reply.into_body().collect().await.unwrap().to_bytes(), (4 << 20).to_string());
    drop(blocked_uploads);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_replies_throttle_only_their_connection() {
    let limits = Limits { calls_in_flight_bytes_max: 32 << 20, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let client = cluster.client(0);
    client.deploy("faulty").await;
    let (sender, _tasks) = connect(&cluster).await;
    let call = |method: &str, body: &'static str| {
        let path = format!("/v1/call/faulty/{}?method={method}", key_owned_by(&cluster, 0));
        sender.clone().send_request(post(&path, Full::from(body).boxed_unsync()))
    };
    // All calls arrive before the first is answered. One connection may use an eighth of the byte limit.
    let replies = join_all((0..40).map(|_| call("big-reply", "2000000"))).await;
    let (unread, rejections): (Vec<_>, Vec<_>) =
        replies.into_iter().map(Result::unwrap).partition(|reply| reply.status() == 200);
    assert!((2..8).contains(&unread.len()), "{} of 40 are answered", unread.len());
    let problem = rejections.into_iter().next().unwrap().into_body().collect().await.unwrap().to_bytes();
    let problem: Value = serde_json::from_slice(&problem).unwrap();
    assert_eq!((&problem["code"], &problem["executed"]), (&json!("overloaded"), &json!("no")));
    assert_eq!(call("ok", "").await.unwrap().status(), 503);
    assert_eq!(client.call("faulty", "other", "ok", b"").await.status, 200);

    for reply in unread {
        assert_eq!(reply.into_body().collect().await.unwrap().to_bytes().len(), 2_000_000);
    }
    while call("ok", "").await.unwrap().status() != 200 {}
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_respect_unread_limit() {
    let limits = Limits { calls_in_flight_bytes_max: 32 << 20, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    cluster.client(0).deploy("faulty").await;
    let (sender, _tasks) = connect(&cluster).await;
    let call = |key: usize| {
        let path = format!("/v1/call/faulty/{key}?method=big-reply");
        sender.clone().send_request(post(&path, Full::from("8000000").boxed_unsync()))
    };
    let replies = join_all((0..40).map(call)).await;
    let unread = replies.iter().filter(|reply| reply.as_ref().unwrap().status() == 200).count();
    // One reply fills the connection's share. Calls that finish at the same moment, one per thread, also get
    // through.
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    assert!((1..=2 * threads).contains(&unread), "{unread} of 40 are answered");
}
