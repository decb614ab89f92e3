//! `web-new`: wasi:http 0.3.

use crate::fixture::Fixture;
use crate::state::TestState;
use crate::web::{http_request, send};

#[tokio::test]
async fn handles_and_counts_p3_requests() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut first = fixture.instance("web-new").await;
    assert_eq!(send(&state, &mut first, http_request("POST", "/a", "body")).await, (200, "1\nbody".into()));
    assert_eq!(send(&state, &mut first, http_request("POST", "/a", "")).await, (200, "2\n".into()));
    let mut second = fixture.instance("web-new").await;
    let long_body = "x".repeat(300_000);
    assert_eq!(
        send(&state, &mut second, http_request("POST", "/a", &long_body)).await,
        (200, format!("3\n{long_body}"))
    );
}

#[tokio::test]
async fn writes_after_response_head_are_committed() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-new").await;
    for count in 1..=2 {
        let response = send(&state, &mut instance, http_request("GET", "/late", "")).await;
        assert_eq!(response, (200, format!("late\n{count}\n")));
    }
    let counts: Vec<_> = state.rows().into_iter().map(|(_, value)| value).collect();
    assert_eq!(counts, ["2"]);
}
