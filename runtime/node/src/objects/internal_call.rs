//! Runs an internal operation on an object between two of its calls, on whichever node owns it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_protocol::call::GuestRequest;
use tokio::time::Instant;

use crate::access::{AuthorizedAction, Identity};
use crate::calls::call_kind::CallKind;
use crate::calls::outcome::failure_problem;
use crate::calls::route_state::CallRequest;
use crate::problem::Problem;
use crate::server::NodeServer;

/// Runs an operation through the call queue of a workload's key, and returns the owner's reply.
pub(super) async fn run(
    server: &NodeServer,
    (workload, key): (&str, &str),
    kind: CallKind,
) -> Result<Bytes, Problem> {
    let open_call = server.router.begin();
    let (key, method, body) = (key.to_owned(), String::new(), Bytes::new());
    let call_request = CallRequest {
        id: open_call.id(),
        workload: workload.to_owned(),
        key_from: None,
        request: Arc::new(GuestRequest { key, method, headers: Vec::new(), body, http: None }),
        kind,
        identity: Identity::Node(server.cluster.view().this_node),
        bodies: None,
        in_flight: None,
        deadline: Instant::now() + Duration::from_millis(server.timings.call_default_ms),
    };
    Ok(server.router.call(call_request).await?.result.map_err(failure_problem)?.body)
}

/// Like [`run`], on behalf of an operator. The audit log records the operator, the action and any rejection.
pub(super) async fn run_audited(
    server: &NodeServer,
    (by, action): (&AuthorizedAction, String),
    object: (&str, &str),
    kind: CallKind,
) -> Result<String, Problem> {
    let result = run(server, object, kind).await;
    server
        .cluster
        .record_audit(by, (action, None), result.as_ref().err().map(|problem| problem.detail.clone()))
        .await;
    Ok(String::from_utf8_lossy(&result?).into_owned())
}
