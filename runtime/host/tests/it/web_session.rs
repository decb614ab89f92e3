//! `web-session`: a component that assigns session IDs to its callers.

use shardloom_host::Request;

use crate::fixture::Fixture;
use crate::state::TestState;
use crate::web::{http_request, send, try_send};

#[tokio::test]
async fn session_continues_under_assigned_id() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-session").await;
    let create_reply = try_send(&state, &mut instance, http_request("POST", "/", "")).await.unwrap();
    let (_, name) = create_reply.headers.iter().find(|(name, _)| name == "mcp-session-id").unwrap();
    let with_session = |method, name: &str| Request {
        headers: vec![("mcp-session-id".to_owned(), name.to_owned())],
        ..http_request(method, "/", "")
    };
    assert_eq!((create_reply.status, &create_reply.body[..]), (201, &b"1"[..]));
    assert_eq!(send(&state, &mut instance, with_session("POST", name)).await, (200, "2".into()));
    assert_eq!(send(&state, &mut instance, with_session("POST", "another")).await.0, 404);
    assert_eq!(send(&state, &mut instance, with_session("DELETE", name)).await.0, 204);
    assert_eq!(send(&state, &mut instance, with_session("POST", name)).await.0, 404);
}
