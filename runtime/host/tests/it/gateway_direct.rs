//! `gateway-direct`: the export `http-handler` and the import `objects` in a component that is no gateway.

use std::pin::pin;

use futures::future::poll_immediate;
use shardloom_host::HandlerInstance;

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;
use crate::web::{http_request, send};

#[tokio::test]
async fn serves_buffered_requests_but_cannot_call_objects() {
    let fixture = Fixture::new();
    let (limits, state) = (relaxed_limits(), TestState::default());
    let handler = fixture.handler("gateway-direct").await;
    let mut instance =
        HandlerInstance::instantiate(&handler, &limits, fixture.context(&limits)).await.unwrap();

    let (status, text) = send(&state, &mut instance, http_request("POST", "/notes?page=2", "abc")).await;
    assert!(status == 200 && text.contains("/notes?page=2 with 3 bytes"), "{status} {text}");
    let (status, text) = send(&state, &mut instance, http_request("POST", "/v1/call/a/b", "")).await;
    assert!(status == 403 && text.contains("only a gateway can call objects"), "{status} {text}");
}

/// The node runs such a call in the task of its connection, and reuses the instance while it is in the cache.
#[tokio::test]
async fn call_that_does_not_wait_ends_in_one_poll() {
    let fixture = Fixture::new();
    let (limits, state) = (relaxed_limits(), TestState::default());
    let handler = fixture.handler("gateway-direct").await;
    let mut instance =
        HandlerInstance::instantiate(&handler, &limits, fixture.context(&limits)).await.unwrap();

    // A tick can interrupt any one call.
    for _ in 0..1000 {
        let mut call = pin!(send(&state, &mut instance, http_request("POST", "/notes", "abc")));
        match poll_immediate(&mut call).await {
            Some((status, _)) => return assert_eq!(status, 200),
            None => drop(call.await),
        }
    }
    panic!("every call has yielded");
}
