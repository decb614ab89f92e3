//! Questions and feeds: what is sent, what is sent again, and where a feed goes on.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use shardloom_client::{Call, Client, Executed, Failure, Feed, Reason, Update};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::node::{Answer, Node, Then};

/// How long a test waits for a condition.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RAN: Answer = Answer::Ran { node: 1, shard: 0, epoch: 1, http: None };
const STATE: &str = "event: state\nid: 1\ndata: s\n\n";
const SECOND: &str = "event: moved\nid: 2\ndata: m2\n\n";

fn question() -> Call {
    Call::new("w", "k").method("view").header("authorization", "Bearer t")
}

fn problem(status: u16, code: &'static str, executed: &'static str) -> Answer {
    Answer::Problem { status, code, executed, retryable: status == 503 }
}

fn words(status: u16) -> Answer {
    Answer::Words(status, "<html>".to_owned())
}

fn events(lines: &[&str], then: Then) -> Answer {
    Answer::Events(lines.concat(), then)
}

/// A node that gives one answer first, and another from then on.
async fn node(first: Answer, later: Answer) -> Node {
    Node::by(move |_, before| if before == 0 { first.clone() } else { later.clone() }).await
}

fn follow(urls: impl IntoIterator<Item = String>) -> Feed {
    Client::open(urls).expect("these are addresses").follow(&question())
}

async fn next(feed: &mut Feed) -> Update {
    timeout(WAIT_MAX, feed.next()).await.expect("an update comes").expect("the feed is not refused")
}

/// The data of the next updates.
async fn take(feed: &mut Feed, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    for _ in 0..count {
        let (Update::State { data, .. } | Update::Event { data, .. } | Update::Hint { data, .. }) =
            next(feed).await;
        all.push(data);
    }
    all
}

/// The `last-event-id` of each request; a dash where there was none.
fn places(node: &Node) -> Vec<String> {
    let place = |call: &crate::node::Call| {
        let id = call.headers.get("last-event-id");
        id.map_or("-".to_owned(), |id| String::from_utf8_lossy(id.as_bytes()).into_owned())
    };
    node.calls().iter().map(place).collect()
}

async fn until_closed(node: &Node) {
    let closed = async {
        while node.closed() == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, closed).await.expect("the connection is closed");
}

#[tokio::test]
async fn a_question_is_a_get_without_a_body_or_an_idempotency_key() {
    let node = Node::that(RAN).await;
    let client = Client::open([node.url()]).unwrap();
    client.ask(&question().idempotent()).await.unwrap();
    let unfit = client.ask(&question().body("x")).await.unwrap_err();
    assert!(matches!(unfit.reason, Reason::Unfit(_)), "{unfit}");
    let [got] = &node.calls()[..] else { panic!("{:?}", node.calls()) };
    assert_eq!((got.method.as_str(), got.path.as_str()), ("GET", "/v1/call/w/k?method=view"));
    assert_eq!(got.headers["authorization"], "Bearer t");
    assert!(!got.headers.contains_key("idempotency-key"));
}

#[tokio::test]
async fn a_question_whose_answer_is_lost_is_asked_again_and_is_never_in_doubt() {
    for lost in [Answer::HangUp, words(502), problem(502, "owner-lost", "unknown")] {
        let nodes = [Node::that(lost.clone()).await, Node::that(RAN).await];
        let client = Client::open([nodes[0].url(), nodes[1].url()]).unwrap();
        assert_eq!(client.ask(&question()).await.unwrap().attempts, 2, "{lost:?}");
        let client = Client::builder().node(nodes[0].url()).attempts(2).build().unwrap();
        let error = client.ask(&question()).await.unwrap_err();
        assert_eq!((error.executed, error.is_retryable()), (Executed::No, true), "{lost:?}");
    }
}

#[tokio::test]
async fn questions_and_feeds_go_to_the_owner_that_is_known() {
    let owner = Node::that(events(&[STATE], Then::Stay)).await;
    let other = Node::that(Answer::Ran { node: 1, shard: 0, epoch: 1, http: Some(owner.address) }).await;
    let client = Client::open([other.url()]).unwrap();
    client.ask(&question()).await.unwrap();
    for _ in 0..2 {
        next(&mut client.follow(&question())).await;
    }
    assert_eq!((other.calls().len(), owner.calls().len()), (1, 2));
}

#[tokio::test]
async fn a_feed_gives_the_state_events_and_hints() {
    let node = Node::that(events(&[STATE, "event: typing\ndata: h\n\n", SECOND], Then::Stay)).await;
    let mut feed = follow([node.url()]);
    assert_eq!(next(&mut feed).await, Update::State { data: "s".into(), id: "1".into() });
    assert_eq!(next(&mut feed).await, Update::Hint { topic: "typing".into(), data: "h".into() });
    assert_eq!(feed.last_id(), Some("1"));
    let moved = Update::Event { topic: "moved".into(), data: "m2".into(), id: "2".into() };
    assert_eq!(next(&mut feed).await, moved);
    let got = &node.calls()[0];
    assert_eq!((got.method.as_str(), got.path.as_str()), ("GET", "/v1/call/w/k?method=view"));
    assert_eq!([&got.headers["accept"], &got.headers["authorization"]], ["text/event-stream", "Bearer t"]);
    assert_eq!(places(&node), ["-"]);
}

#[tokio::test]
async fn a_feed_goes_on_through_another_node_behind_the_last_whole_event() {
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for then in [Then::End, Then::Break] {
        let first = Node::that(events(&[STATE, "event: moved\nid: 2\ndata: cut\n"], then)).await;
        let second = Node::that(events(&[SECOND], Then::Stay)).await;
        let mut feed = follow([first.url(), dead.local_addr().unwrap().to_string(), second.url()]);
        assert_eq!(take(&mut feed, 2).await, ["s", "m2"]);
        assert_eq!([places(&first), places(&second)], [["-"], ["1"]]);
    }
}

#[tokio::test]
async fn a_feed_starts_behind_a_given_id_and_an_id_alone_moves_its_place() {
    let node =
        node(events(&["id: 8\n\nevent: t\ndata: h\n\n"], Then::End), events(&[STATE], Then::Stay)).await;
    assert_eq!(take(&mut follow([node.url()]).after("7"), 2).await, ["h", "s"]);
    assert_eq!(places(&node), ["7", "8"]);
    let unfit = follow([node.url()]).after("a\nb").next().await.unwrap_err();
    assert!(matches!(unfit.reason, Reason::Unfit(_)), "{unfit}");
}

#[tokio::test]
async fn what_passes_is_told_and_tried_again() {
    let others = [problem(503, "overloaded", "no"), Answer::HangUp, events(&["retry: 1\n\n"], Then::End)];
    for passing in [429, 502, 503, 504].map(words).into_iter().chain(others) {
        let node = node(passing.clone(), events(&[STATE], Then::Stay)).await;
        let told = Arc::new(Mutex::new(0));
        let count = Arc::clone(&told);
        let mut feed = follow([node.url()]).on_break(move |_| *count.lock().unwrap() += 1);
        assert_eq!(take(&mut feed, 1).await, ["s"], "{passing:?}");
        assert_eq!(*told.lock().unwrap(), 1, "{passing:?}");
    }
}

#[tokio::test]
async fn a_feed_that_is_asked_to_wait_is_overtaken_by_one_that_is_not() {
    let asking = Node::that(events(&["retry: 600000\n: busy\n\n"], Then::End)).await;
    let mut waiting = follow([asking.url()]);
    let busy = Node::by(|_, before| if before < 3 { words(503) } else { events(&[STATE], Then::Stay) }).await;
    let mut hurrying = follow([busy.url()]);
    tokio::select! {
        update = waiting.next() => panic!("{update:?}"),
        _ = next(&mut hurrying) => assert_eq!(asking.calls().len(), 1),
    }
}

#[tokio::test]
async fn a_node_that_is_silent_is_left_even_if_each_wait_is_dropped() {
    for silent in [Answer::Silence, events(&[": open\n"], Then::Stay)] {
        let nodes = [Node::that(silent).await, Node::that(events(&[STATE], Then::Stay)).await];
        let mut feed = follow([nodes[0].url(), nodes[1].url()]).silence(Duration::from_millis(300));
        let impatient = async {
            loop {
                if let Ok(update) = timeout(Duration::from_millis(1), feed.next()).await {
                    break update;
                }
            }
        };
        let update = timeout(WAIT_MAX, impatient).await.unwrap().unwrap();
        assert_eq!(update, Update::State { data: "s".into(), id: "1".into() });
        until_closed(&nodes[0]).await;
    }
}

#[tokio::test]
async fn any_other_answer_is_final_also_after_a_break() {
    for (answer, code, executed) in [
        (problem(401, "unauthenticated", "no"), Some("unauthenticated"), Executed::No),
        (problem(504, "guest-timeout", "rolled-back"), Some("guest-timeout"), Executed::RolledBack),
        (problem(500, "internal", "unknown"), Some("internal"), Executed::No),
        (words(403), None, Executed::No),
        (words(200), None, Executed::No),
        (events(&["id: \0\n\n"], Then::Stay), None, Executed::No),
    ] {
        let node = node(events(&[STATE], Then::End), answer.clone()).await;
        let mut feed = follow([node.url()]);
        next(&mut feed).await;
        for _ in 0..2 {
            let error = timeout(WAIT_MAX, feed.next()).await.unwrap().unwrap_err();
            assert_eq!((error.code(), error.executed), (code, executed), "{answer:?}");
        }
        assert_eq!((feed.last_id(), node.calls().len()), (Some("1"), 2), "{answer:?}");
    }
    let node = Node::that(problem(400, "invalid", "rolled-back")).await;
    let error = timeout(WAIT_MAX, follow([node.url()]).next()).await.unwrap().unwrap_err();
    assert_eq!(error.failure(), Some(&Failure::Invalid("in a test".to_owned())));
}

#[tokio::test]
async fn a_feed_that_is_dropped_closes_its_connection_while_the_client_lives() {
    let node = Node::that(events(&[STATE], Then::Stay)).await;
    let client = Client::open([node.url()]).unwrap();
    let mut feed = client.follow(&question());
    next(&mut feed).await;
    assert_eq!(node.closed(), 0);
    drop(feed);
    until_closed(&node).await;
}
