//! Which failures the client retries.

use std::time::Duration;

use shardloom_client::{Call, Client, Executed, Failure, Reason};

use crate::node::{MockNode, MockResponse, UNREACHABLE_URL};

const SUCCESS: MockResponse = MockResponse::Success { node: 1, shard: 0, epoch: 1, http: None };
const LOST: MockResponse =
    MockResponse::Problem { status: 502, code: "owner-lost", executed: "unknown", retryable: false };

fn rejected(code: &'static str) -> MockResponse {
    MockResponse::Problem { status: 503, code, executed: "no", retryable: true }
}

/// Returns a response that no node would send.
fn html_response(status: u16) -> MockResponse {
    MockResponse::Raw(status, "<html>".to_owned())
}

fn call() -> Call {
    Call::new("w", "k").deadline(Duration::from_secs(30))
}

#[tokio::test]
async fn ambiguous_call_is_not_retried() {
    for ambiguous in [MockResponse::HangUp, LOST, html_response(502), html_response(200)] {
        let nodes = [MockNode::always(ambiguous.clone()).await, MockNode::always(SUCCESS).await];
        let client = Client::open([nodes[0].url(), nodes[1].url()]).unwrap();
        let error = client.call(&call()).await.unwrap_err();
        assert_eq!(error.executed, Executed::Unknown, "{ambiguous:?}: {error}");
        assert!(!error.is_retryable());
        assert_eq!((nodes[0].calls().len(), nodes[1].calls().len()), (1, 0), "{ambiguous:?}");
    }
}

#[tokio::test]
async fn ambiguous_idempotent_call_is_retried() {
    for ambiguous in [MockResponse::HangUp, LOST, html_response(502)] {
        let nodes = [MockNode::always(ambiguous.clone()).await, MockNode::always(SUCCESS).await];
        let client = Client::open([nodes[0].url(), nodes[1].url()]).unwrap();
        let call = call().idempotent();
        let reply = client.call(&call).await.unwrap();
        assert_eq!(reply.attempts, 2, "{ambiguous:?}");
        for node in nodes {
            assert_eq!(node.calls()[0].headers["idempotency-key"], call.idempotency_key().unwrap());
        }
    }
}

#[tokio::test]
async fn idempotent_call_skips_hung_node() {
    let nodes = [MockNode::always(MockResponse::Hang).await, MockNode::always(SUCCESS).await];
    let builder = Client::builder().node(nodes[0].url()).node(nodes[1].url());
    let client = builder.attempt_time(Duration::from_millis(300)).build().unwrap();
    let reply = client.call(&call().idempotent()).await.unwrap();
    assert_eq!(reply.asked.to_string(), nodes[1].url());
}

#[tokio::test]
async fn unanswered_call_times_out_as_unknown() {
    let node = MockNode::always(MockResponse::Hang).await;
    let client = Client::open([node.url()]).unwrap();
    let deadline = Duration::from_millis(200);
    for call in [call().deadline(deadline), call().deadline(deadline).idempotent()] {
        let error = client.call(&call).await.unwrap_err();
        assert_eq!(error.executed, Executed::Unknown, "{error}");
    }
}

#[tokio::test]
async fn rejection_tries_next_node() {
    let nodes = [MockNode::always(rejected("no-leader")).await, MockNode::always(SUCCESS).await];
    let client = Client::open([nodes[0].url(), nodes[1].url()]).unwrap();
    assert_eq!(client.call(&call()).await.unwrap().attempts, 2);
}

#[tokio::test]
async fn overloaded_shard_is_retried_after_backoff() {
    let first = MockNode::scripted(
        |_, earlier_calls| if earlier_calls == 0 { rejected("overloaded") } else { SUCCESS },
    )
    .await;
    let client = Client::open([first.url()]).unwrap();
    assert_eq!(client.call(&call()).await.unwrap().attempts, 2);
    assert_eq!(first.calls().len(), 2);
}

#[tokio::test]
async fn permanent_errors_are_not_retried() {
    let conflict =
        MockResponse::Problem { status: 409, code: "conflict", executed: "rolled-back", retryable: false };
    let node = MockNode::always(conflict).await;
    let client = Client::open([node.url()]).unwrap();
    let error = client.call(&call().idempotent()).await.unwrap_err();
    assert_eq!(error.failure(), Some(&Failure::Conflict("in a test".to_owned())));
    assert_eq!((error.executed, node.calls().len()), (Executed::RolledBack, 1));

    let unknown =
        MockResponse::Problem { status: 404, code: "unknown-workload", executed: "no", retryable: false };
    let node = MockNode::always(unknown).await;
    let error = Client::open([node.url()]).unwrap().call(&call()).await.unwrap_err();
    assert_eq!((error.code(), error.executed), (Some("unknown-workload"), Executed::No));
    assert_eq!(node.calls().len(), 1);
}

#[tokio::test]
async fn attempt_limit_returns_last_rejection() {
    let node = MockNode::always(rejected("no-leader")).await;
    let client = Client::builder().node(node.url()).attempts(3).build().unwrap();
    let error = client.call(&call()).await.unwrap_err();
    assert_eq!((error.code(), error.executed, node.calls().len()), (Some("no-leader"), Executed::No, 3));
    assert!(error.is_retryable());
}

#[tokio::test]
async fn unknown_outcome_survives_later_rejection() {
    let node =
        MockNode::scripted(
            |_, earlier_calls| if earlier_calls == 0 { MockResponse::HangUp } else { rejected("no-leader") },
        )
        .await;
    let client = Client::builder().node(node.url()).attempts(2).build().unwrap();
    let error = client.call(&call().idempotent()).await.unwrap_err();
    assert_eq!((error.code(), error.executed), (Some("no-leader"), Executed::Unknown));
}

#[tokio::test]
async fn unreachable_cluster_reports_not_executed() {
    let client = Client::builder().node(UNREACHABLE_URL).attempts(3).build().unwrap();
    let error = client.call(&call()).await.unwrap_err();
    assert!(matches!(error.reason, Reason::Unreachable { .. }), "{error}");
    assert_eq!(error.executed, Executed::No);
    let error = client.call(&call().deadline(Duration::ZERO)).await.unwrap_err();
    assert_eq!((error.reason, error.executed), (Reason::Deadline(Duration::ZERO), Executed::No));
}

#[tokio::test]
async fn cancelled_call_leaves_client_usable() {
    let node =
        MockNode::scripted(|_, earlier_calls| if earlier_calls == 0 { MockResponse::Hang } else { SUCCESS })
            .await;
    let client = Client::open([node.url()]).unwrap();
    let dropped_call = call();
    let mut dropped = Box::pin(client.call(&dropped_call));
    while node.calls().is_empty() {
        tokio::select! {
            reply = &mut dropped => panic!("{reply:?}"),
            () = tokio::task::yield_now() => {}
        }
    }
    drop(dropped);
    client.call(&call()).await.unwrap();
    assert_eq!(node.calls().len(), 2);
}
