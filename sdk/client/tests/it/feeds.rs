//! Queries and feeds: request format, retries and resumption.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use shardloom_client::{Call, Client, DecodedUpdate, Executed, Failure, Feed, Reason, Update};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::node::{FeedEnding, MockNode, MockResponse};

const WAIT_MAX: Duration = Duration::from_secs(30);
const SUCCESS: MockResponse = MockResponse::Success { node: 1, shard: 0, epoch: 1, http: None };
const STATE: &str = "event: state\nid: 1\ndata: s\n\n";
const SECOND: &str = "event: moved\nid: 2\ndata: m2\n\n";

fn query() -> Call {
    Call::new("w", "k").method("view").header("authorization", "Bearer t")
}

fn problem(status: u16, code: &'static str, executed: &'static str) -> MockResponse {
    MockResponse::Problem { status, code, executed, retryable: status == 503 }
}

fn html_response(status: u16) -> MockResponse {
    MockResponse::Raw(status, "<html>".to_owned())
}

fn events(lines: &[&str], ending: FeedEnding) -> MockResponse {
    MockResponse::Events(lines.concat(), ending)
}

/// Starts a node that responds with `first` once, and with `later` afterwards.
async fn node(first: MockResponse, later: MockResponse) -> MockNode {
    MockNode::scripted(move |_, earlier_calls| if earlier_calls == 0 { first.clone() } else { later.clone() })
        .await
}

fn follow(urls: impl IntoIterator<Item = String>) -> Feed {
    Client::open(urls).expect("these are addresses").follow(&query())
}

async fn next(feed: &mut Feed) -> Update {
    timeout(WAIT_MAX, feed.next()).await.expect("an update comes").expect("the feed is not refused")
}

/// Returns the data of the next `count` updates.
async fn take(feed: &mut Feed, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    for _ in 0..count {
        let (Update::State { data, .. } | Update::Event { data, .. } | Update::Hint { data, .. }) =
            next(feed).await;
        all.push(data);
    }
    all
}

/// Returns the `last-event-id` of each request, or `-` if it had none.
fn cursors(node: &MockNode) -> Vec<String> {
    let cursor = |call: &crate::node::ReceivedCall| {
        let id = call.headers.get("last-event-id");
        id.map_or("-".to_owned(), |id| String::from_utf8_lossy(id.as_bytes()).into_owned())
    };
    node.calls().iter().map(cursor).collect()
}

async fn wait_until_closed(node: &MockNode) {
    let closed = async {
        while node.closed() == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, closed).await.expect("the connection is closed");
}

#[tokio::test]
async fn binary_events_are_decoded() {
    // "////" is three bytes of 0xFF, so this is about the largest event that a workload can publish.
    let groups = (8 << 20) / 3;
    let large = format!("event: a\nid: 1\nencoding: base64\ndata: {}\n\n", "////".repeat(groups));
    let (hint, invalid) = ("event: b\nencoding: base64\ndata: AAE=\n\n", "encoding: base64\ndata: *\n\n");
    let node = MockNode::always(events(&[&large, hint, hint, SECOND, invalid], FeedEnding::StayOpen)).await;
    let mut feed = follow([node.url()]);
    let mut next_decoded = async || timeout(WAIT_MAX, feed.next_decoded()).await.unwrap().unwrap();
    let data = vec![0xFF; 3 * groups].into();
    assert!(next_decoded().await == DecodedUpdate::Binary { topic: "a".into(), data, id: Some("1".into()) });
    let data = vec![0, 1].into();
    assert_eq!(next_decoded().await, DecodedUpdate::Binary { topic: "b".into(), data, id: None });
    assert_eq!(take(&mut feed, 2).await, ["AAE=", "m2"]);
    let error = timeout(WAIT_MAX, feed.next_decoded()).await.unwrap().unwrap_err();
    assert!(matches!(error.reason, Reason::Strange { .. }), "{error}");
}

#[tokio::test]
async fn query_is_plain_get() {
    let node = MockNode::always(SUCCESS).await;
    let client = Client::open([node.url()]).unwrap();
    client.ask(&query().idempotent()).await.unwrap();
    let error = client.ask(&query().body("x")).await.unwrap_err();
    assert!(matches!(error.reason, Reason::Unfit(_)), "{error}");
    let [request] = &node.calls()[..] else { panic!("{:?}", node.calls()) };
    assert_eq!((request.method.as_str(), request.path.as_str()), ("GET", "/v1/call/w/k?method=view"));
    assert_eq!(request.headers["authorization"], "Bearer t");
    assert!(!request.headers.contains_key("idempotency-key"));
}

#[tokio::test]
async fn lost_query_is_retried_never_unknown() {
    for lost in [MockResponse::HangUp, html_response(502), problem(502, "owner-lost", "unknown")] {
        let nodes = [MockNode::always(lost.clone()).await, MockNode::always(SUCCESS).await];
        let client = Client::open([nodes[0].url(), nodes[1].url()]).unwrap();
        assert_eq!(client.ask(&query()).await.unwrap().attempts, 2, "{lost:?}");
        let client = Client::builder().node(nodes[0].url()).attempts(2).build().unwrap();
        let error = client.ask(&query()).await.unwrap_err();
        assert_eq!((error.executed, error.is_retryable()), (Executed::No, true), "{lost:?}");
    }
}

#[tokio::test]
async fn queries_and_feeds_use_known_owner() {
    let owner = MockNode::always(events(&[STATE], FeedEnding::StayOpen)).await;
    let other =
        MockNode::always(MockResponse::Success { node: 1, shard: 0, epoch: 1, http: Some(owner.address) })
            .await;
    let client = Client::open([other.url()]).unwrap();
    client.ask(&query()).await.unwrap();
    for _ in 0..2 {
        next(&mut client.follow(&query())).await;
    }
    assert_eq!((other.calls().len(), owner.calls().len()), (1, 2));
}

#[tokio::test]
async fn feed_yields_all_update_kinds() {
    let node =
        MockNode::always(events(&[STATE, "event: typing\ndata: h\n\n", SECOND], FeedEnding::StayOpen)).await;
    let mut feed = follow([node.url()]);
    assert_eq!(next(&mut feed).await, Update::State { data: "s".into(), id: "1".into() });
    assert_eq!(next(&mut feed).await, Update::Hint { topic: "typing".into(), data: "h".into() });
    assert_eq!(feed.last_id(), Some("1"));
    let moved = Update::Event { topic: "moved".into(), data: "m2".into(), id: "2".into() };
    assert_eq!(next(&mut feed).await, moved);
    let request = &node.calls()[0];
    assert_eq!((request.method.as_str(), request.path.as_str()), ("GET", "/v1/call/w/k?method=view"));
    assert_eq!(
        [&request.headers["accept"], &request.headers["authorization"]],
        ["text/event-stream", "Bearer t"]
    );
    assert_eq!(cursors(&node), ["-"]);
}

#[tokio::test]
async fn feed_resumes_after_last_complete_event() {
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for ending in [FeedEnding::End, FeedEnding::Break] {
        let first = MockNode::always(events(&[STATE, "event: moved\nid: 2\ndata: cut\n"], ending)).await;
        let second = MockNode::always(events(&[SECOND], FeedEnding::StayOpen)).await;
        let mut feed = follow([first.url(), dead.local_addr().unwrap().to_string(), second.url()]);
        assert_eq!(take(&mut feed, 2).await, ["s", "m2"]);
        assert_eq!([cursors(&first), cursors(&second)], [["-"], ["1"]]);
    }
}

#[tokio::test]
async fn feed_tracks_initial_and_bare_ids() {
    let node = node(
        events(&["id: 8\n\nevent: t\ndata: h\n\n"], FeedEnding::End),
        events(&[STATE], FeedEnding::StayOpen),
    )
    .await;
    assert_eq!(take(&mut follow([node.url()]).after("7"), 2).await, ["h", "s"]);
    assert_eq!(cursors(&node), ["7", "8"]);
    let error = follow([node.url()]).after("a\nb").next().await.unwrap_err();
    assert!(matches!(error.reason, Reason::Unfit(_)), "{error}");
}

#[tokio::test]
async fn transient_errors_are_reported_and_retried() {
    let others =
        [problem(503, "overloaded", "no"), MockResponse::HangUp, events(&["retry: 1\n\n"], FeedEnding::End)];
    for transient in [429, 502, 503, 504].map(html_response).into_iter().chain(others) {
        let node = node(transient.clone(), events(&[STATE], FeedEnding::StayOpen)).await;
        let breaks = Arc::new(Mutex::new(0));
        let count = Arc::clone(&breaks);
        let mut feed = follow([node.url()]).on_break(move |_| *count.lock().unwrap() += 1);
        assert_eq!(take(&mut feed, 1).await, ["s"], "{transient:?}");
        assert_eq!(*breaks.lock().unwrap(), 1, "{transient:?}");
    }
}

#[tokio::test]
async fn feed_honors_retry_delay() {
    let delaying = MockNode::always(events(&["retry: 600000\n: busy\n\n"], FeedEnding::End)).await;
    let mut waiting = follow([delaying.url()]);
    let busy = MockNode::scripted(|_, earlier_calls| {
        if earlier_calls < 3 { html_response(503) } else { events(&[STATE], FeedEnding::StayOpen) }
    })
    .await;
    let mut retrying = follow([busy.url()]);
    tokio::select! {
        update = waiting.next() => panic!("{update:?}"),
        _ = next(&mut retrying) => assert_eq!(delaying.calls().len(), 1),
    }
}

#[tokio::test]
async fn idle_timeout_survives_cancelled_reads() {
    for unresponsive in [MockResponse::Hang, events(&[": open\n"], FeedEnding::StayOpen)] {
        let nodes = [
            MockNode::always(unresponsive).await,
            MockNode::always(events(&[STATE], FeedEnding::StayOpen)).await,
        ];
        let mut feed = follow([nodes[0].url(), nodes[1].url()]).silence(Duration::from_millis(300));
        let read_with_cancellation = async {
            loop {
                if let Ok(update) = timeout(Duration::from_millis(1), feed.next()).await {
                    break update;
                }
            }
        };
        let update = timeout(WAIT_MAX, read_with_cancellation).await.unwrap().unwrap();
        assert_eq!(update, Update::State { data: "s".into(), id: "1".into() });
        wait_until_closed(&nodes[0]).await;
    }
}

#[tokio::test]
async fn other_responses_are_permanent_errors() {
    for (response, code, executed) in [
        (problem(401, "unauthenticated", "no"), Some("unauthenticated"), Executed::No),
        (problem(504, "guest-timeout", "rolled-back"), Some("guest-timeout"), Executed::RolledBack),
        (problem(500, "internal", "unknown"), Some("internal"), Executed::No),
        (html_response(403), None, Executed::No),
        (html_response(200), None, Executed::No),
        (events(&["id: \0\n\n"], FeedEnding::StayOpen), None, Executed::No),
    ] {
        let node = node(events(&[STATE], FeedEnding::End), response.clone()).await;
        let mut feed = follow([node.url()]);
        next(&mut feed).await;
        for _ in 0..2 {
            let error = timeout(WAIT_MAX, feed.next()).await.unwrap().unwrap_err();
            assert_eq!((error.code(), error.executed), (code, executed), "{response:?}");
        }
        assert_eq!((feed.last_id(), node.calls().len()), (Some("1"), 2), "{response:?}");
    }
    let node = MockNode::always(problem(400, "invalid", "rolled-back")).await;
    let error = timeout(WAIT_MAX, follow([node.url()]).next()).await.unwrap().unwrap_err();
    assert_eq!(error.failure(), Some(&Failure::Invalid("in a test".to_owned())));
}

#[tokio::test]
async fn dropping_feed_closes_connection() {
    let node = MockNode::always(events(&[STATE], FeedEnding::StayOpen)).await;
    let client = Client::open([node.url()]).unwrap();
    let mut feed = client.follow(&query());
    next(&mut feed).await;
    assert_eq!(node.closed(), 0);
    drop(feed);
    wait_until_closed(&node).await;
}
