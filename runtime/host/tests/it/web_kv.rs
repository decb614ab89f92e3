//! `web-kv`: wasi:http 0.2 with wasi:keyvalue.

use shardloom_host::{Request, World};

use crate::fixture::{Fixture, guest};
use crate::state::TestState;
use crate::web::{http_request, send, try_send};

#[tokio::test]
async fn http_component_is_recognized() {
    let fixture = Fixture::new();
    let component_info = fixture.host.admit(&guest("web-kv")).await.unwrap();
    assert_eq!(component_info.world, World::HttpHandler);
    assert!(fixture.host.handler(&component_info.digest).await.unwrap().is_http());
    assert_eq!(shardloom_host::outgoing_http(&component_info.imports), None, "{:?}", component_info.imports);
}

#[tokio::test]
async fn state_is_shared_between_instances() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut first = fixture.instance("web-kv").await;
    assert_eq!(send(&state, &mut first, http_request("PUT", "/a?x=1", "tea")).await, (204, String::new()));
    let mut second = fixture.instance("web-kv").await;
    assert_eq!(send(&state, &mut second, http_request("GET", "/a", "")).await, (200, "tea".into()));
    let reply = try_send(&state, &mut second, http_request("GET", "/a", "")).await.unwrap();
    assert_eq!(reply.headers, [("content-type".to_owned(), "text/plain; charset=utf-8".to_owned())]);
    assert_eq!(send(&state, &mut second, http_request("DELETE", "/a", "")).await.0, 204);
    assert_eq!(send(&state, &mut second, http_request("GET", "/a", "")).await.0, 404);
    assert_eq!(send(&state, &mut second, http_request("BREW", "/a", "")).await.0, 405);
}

#[tokio::test]
async fn only_5xx_discards_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-kv").await;
    let failing_request = |status: &str| Request {
        headers: vec![("x-fail".to_owned(), status.to_owned())],
        ..http_request("PUT", "/a", "tea")
    };
    for status in ["500", "503", "599"] {
        assert_eq!(send(&state, &mut instance, failing_request(status)).await.0.to_string(), status);
        assert!(state.is_empty(), "{status}");
    }
    assert_eq!(send(&state, &mut instance, failing_request("429")).await.0, 429);
    assert_eq!(send(&state, &mut instance, http_request("GET", "/a", "")).await, (200, "tea".into()));
}

#[tokio::test]
async fn multi_chunk_bodies_round_trip() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-kv").await;
    let long_body = "0123456789".repeat(4_500);
    assert_eq!(send(&state, &mut instance, http_request("PUT", "/long", &long_body)).await.0, 204);
    assert_eq!(send(&state, &mut instance, http_request("GET", "/long", "")).await, (200, long_body));
    let longer = "0123456789".repeat(840_000);
    let (status, message) = send(&state, &mut instance, http_request("PUT", "/longer", &longer)).await;
    assert_eq!(status, 500);
    assert!(message.contains("value_bytes"), "{message}");
}
