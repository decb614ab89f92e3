//! `gateway`: the differences of a stateless instance.

use shardloom_host::{HandlerInstance, InstanceContext, Request};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;
use crate::web::{http_request, try_send};

#[tokio::test]
async fn only_stateless_instance_sees_upgrades_and_traps_on_state() {
    let fixture = Fixture::new();
    let limits = relaxed_limits();
    let state = TestState::default();
    let handler = fixture.handler("gateway").await;
    let request = |name: &str, value: &str| Request {
        headers: vec![(name.into(), value.into())],
        ..http_request("GET", "/", "")
    };
    for is_stateless in [false, true] {
        let context = InstanceContext { is_stateless, ..fixture.context(&limits) };
        let mut instance = HandlerInstance::instantiate(&handler, &limits, context).await.unwrap();
        // Only a forward succeeds, because this instance may send no request.
        let handshake = try_send(&state, &mut instance, request("upgrade", "websocket")).await;
        assert_eq!(handshake.is_ok(), is_stateless, "{handshake:?}");
        let error = try_send(&state, &mut instance, request("x-then", "read-state")).await.unwrap_err();
        assert_eq!(error.to_string().contains("a gateway has no state"), is_stateless, "{error}");
    }
}
