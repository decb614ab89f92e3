//! Requests of HTTP/2, which share a connection and must not stand in each other's way.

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

use crate::client::{Client, key_of};
use crate::guests::guest;
use crate::waiting::until;
use crate::world::{SHARDS, World, patient};

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Runs what a client does beside its requests.
#[derive(Clone, Default)]
struct Owned(TaskTracker);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Owned {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// A connection, which ends when the tasks are dropped. Of each reply no more than a few frames come before
/// they are read.
async fn connect(world: &World) -> (http2::SendRequest<Body>, JoinSet<()>) {
    let stream = TcpStream::connect(world.address(0)).await.unwrap();
    let mut builder = http2::Builder::new(Owned::default());
    builder.initial_stream_window_size(64 << 10);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { drop(connection.await) });
    (sender, tasks)
}

fn post(path: &str, body: Body) -> Request<Body> {
    Request::post(format!("http://shop.example{path}")).body(body).unwrap()
}

async fn put(client: &Client, component: &str, http: Value) {
    let manifest = json!({ "component": client.upload(&guest(component)).await, "http": http });
    let put =
        client.admin("PUT", &format!("/v1/workloads/{component}"), manifest.to_string().as_bytes()).await;
    assert_eq!(put.status, 200, "{}", put.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_requests_share_one_connection() {
    let world = World::start(1).await;
    put(&world.client(0), "web-faulty", json!({ "key_from": "path:1" })).await;
    let (sender, _tasks) = connect(&world).await;
    let asked = (0..50).map(|number| {
        let mut sender = sender.clone();
        async move {
            let uri = format!("http://shop.example/w/web-faulty/seen?{number}");
            let request = Request::get(uri).body(Empty::new().boxed_unsync()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!((response.status().as_u16(), response.version()), (200, Version::HTTP_2));
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let seen = String::from_utf8_lossy(&body).into_owned();
            assert!(seen.contains("shop.example") && seen.contains(&format!("/seen?{number}\"")), "{seen}");
        }
    });
    join_all(asked).await;
}

/// Parts of the uploads that wait.
const PART_BYTES: usize = 64 << 10;
/// So many parts of one upload come though nobody reads it.
const PARTS_AHEAD: usize = 7;

#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_wait_do_not_stop_the_others_of_their_connection() {
    let world = World::start(1).await;
    put(&world.client(0), "web-stream", json!({ "key_from": "header:x-key", "bodies": "streamed" })).await;
    let (mut sender, _tasks) = connect(&world).await;
    let upload = |key: &str, body| {
        let mut request = post("/w/web-stream/count", body);
        request.headers_mut().insert("x-key", key.parse().unwrap());
        request
    };
    let shard = |key: &str| shard_of_str(key, SHARDS);
    let free = (0..).map(|number| format!("free-{number}")).find(|key| shard(key) != shard("busy")).unwrap();
    // The guest waits for more of the first one, and the others for the guest.
    let taken: Vec<_> = (0..4).map(|_| Arc::new(AtomicUsize::new(0))).collect();
    let waiting: Vec<_> = taken
        .iter()
        .map(|taken| {
            let taken = Arc::clone(taken);
            let parts = stream::repeat(Bytes::from_static(&[b'x'; PART_BYTES])).take(100).map(move |part| {
                taken.fetch_add(1, Ordering::Relaxed);
                Ok(Frame::data(part))
            });
            let body = StreamBody::new(parts.chain(stream::pending())).boxed_unsync();
            sender.send_request(upload("busy", body))
        })
        .collect();
    until("what has room of them has come", || {
        taken.iter().all(|taken| taken.load(Ordering::Relaxed) >= PARTS_AHEAD)
    })
    .await;
    let large = Full::from(vec![b'x'; 4 << 20]).boxed_unsync();
    let counted = sender.send_request(upload(&free, large)).await.unwrap();
    assert_eq!(counted.status(), 200);
    assert_eq!(counted.into_body().collect().await.unwrap().to_bytes(), (4 << 20).to_string());
    drop(waiting);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_leaves_replies_unread_gets_no_more_of_them_and_all_others_do() {
    let limits = Limits { calls_in_flight_bytes_max: 32 << 20, ..Limits::default() };
    let world = World::start_with(1, limits, patient()).await;
    let client = world.client(0);
    client.deploy("faulty").await;
    let (sender, _tasks) = connect(&world).await;
    let call = |method: &str, body: &'static str| {
        let path = format!("/v1/call/faulty/{}?method={method}", key_of(&world, 0));
        sender.clone().send_request(post(&path, Full::from(body).boxed_unsync()))
    };
    // All have come before the first is answered, and an eighth of the bytes is for one connection.
    let replies = join_all((0..40).map(|_| call("big-reply", "2000000"))).await;
    let (unread, refused): (Vec<_>, Vec<_>) =
        replies.into_iter().map(Result::unwrap).partition(|reply| reply.status() == 200);
    assert!((2..8).contains(&unread.len()), "{} of 40 are answered", unread.len());
    let problem = refused.into_iter().next().unwrap().into_body().collect().await.unwrap().to_bytes();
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
async fn calls_that_run_side_by_side_leave_no_more_unread_than_one_after_another() {
    let limits = Limits { calls_in_flight_bytes_max: 32 << 20, ..Limits::default() };
    let world = World::start_with(1, limits, patient()).await;
    world.client(0).deploy("faulty").await;
    let (sender, _tasks) = connect(&world).await;
    let call = |key: usize| {
        let path = format!("/v1/call/faulty/{key}?method=big-reply");
        sender.clone().send_request(post(&path, Full::from("8000000").boxed_unsync()))
    };
    let replies = join_all((0..40).map(call)).await;
    let unread = replies.iter().filter(|reply| reply.as_ref().unwrap().status() == 200).count();
    // One fills the connection's share. Those that end at the same moment, one on each thread, pass with it.
    let threads = tokio::runtime::Handle::current().metrics().num_workers();
    assert!((1..=2 * threads).contains(&unread), "{unread} of 40 are answered");
}
