//! The `url-shortener` example: each name can be claimed once, and visits are counted.

use crate::fixture::Fixture;
use crate::state::TestState;
use crate::web::{http_request, send, try_send};

#[tokio::test]
async fn claims_name_and_counts_visits() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("url-shortener").await;
    let target = "https://www.rust-lang.org/";
    for (body, status) in [(target, 201), (target, 200), ("https://example.com/", 409), ("ftp://a/", 400)] {
        let (actual, _) = send(&state, &mut instance, http_request("PUT", "/rust", body)).await;
        assert_eq!(actual, status, "{body}");
    }
    for visits in 1..4 {
        let visit = try_send(&state, &mut instance, http_request("GET", "/rust", "")).await.unwrap();
        assert_eq!((visit.status, visit.headers), (302, vec![("location".to_owned(), target.to_owned())]));
        let stats = send(&state, &mut instance, http_request("GET", "/rust/stats", "")).await;
        assert_eq!(stats, (200, format!("{visits} visits to {target}\n")));
    }
    assert_eq!(send(&state, &mut instance, http_request("DELETE", "/rust", "")).await.0, 204);
    assert!(state.is_empty());
}

#[tokio::test]
async fn invalid_requests_write_nothing() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("url-shortener").await;
    for (method, path, status) in [
        ("GET", "/nobody", 404),
        ("GET", "/nobody/stats", 404),
        ("GET", "/", 400),
        ("PUT", "/a%20b", 400),
        ("PUT", "/empty", 400),
        ("POST", "/name", 404),
        ("GET", "/name/other", 404),
    ] {
        assert_eq!(
            send(&state, &mut instance, http_request(method, path, "")).await.0,
            status,
            "{method} {path}"
        );
    }
    assert!(state.is_empty());
}
