//! Helpers for sending requests to HTTP components.

use shardloom_host::{CallError, HandlerInstance, HttpTarget, Reply, Request};

use crate::fixture::far_deadline;
use crate::state::TestState;

/// Builds an HTTP request.
pub(crate) fn http_request(method: &str, path_and_query: &str, body: &str) -> Request {
    Request {
        key: "k".to_owned(),
        method: method.to_owned(),
        headers: Vec::new(),
        body: body.as_bytes().to_vec(),
        trailers: Vec::new(),
        purpose: Default::default(),
        new_socket: None,
        http: Some(HttpTarget {
            tls: false,
            authority: "shop.example:7080".to_owned(),
            path_and_query: path_and_query.to_owned(),
        }),
    }
}

/// Sends a request that must get a response, and returns the status and body text.
pub(crate) async fn send(
    state: &TestState,
    instance: &mut HandlerInstance,
    request: Request,
) -> (u16, String) {
    let Reply { status, body, .. } = try_send(state, instance, request).await.unwrap();
    (status, String::from_utf8(body).unwrap())
}

/// Sends a request and returns the raw result.
pub(crate) async fn try_send(
    state: &TestState,
    instance: &mut HandlerInstance,
    request: Request,
) -> Result<Reply, CallError> {
    state.run(instance, request, far_deadline()).await
}
