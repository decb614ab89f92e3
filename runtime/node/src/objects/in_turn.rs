//! Has something done to an object between two of its calls, on whichever node owns it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_protocol::call::GuestRequest;
use tokio::time::Instant;

use crate::access::{AllowedAct, Identity};
use crate::calls::errand::Errand;
use crate::calls::outcome::failure_problem;
use crate::calls::trip::Taken;
use crate::problem::Problem;
use crate::server::NodeServer;

/// Runs an errand in the turn of a workload's key, and gives the owner's reply.
pub(super) async fn run(
    server: &NodeServer,
    (workload, key): (&str, &str),
    errand: Errand,
) -> Result<Bytes, Problem> {
    let open = server.router.begin();
    let (key, method, body) = (key.to_owned(), String::new(), Bytes::new());
    let taken = Taken {
        id: open.id(),
        workload: workload.to_owned(),
        key_from: None,
        request: Arc::new(GuestRequest { key, method, headers: Vec::new(), body, http: None }),
        errand,
        by: Identity::Node(server.cluster.view().this_node),
        exchange: None,
        room: None,
        deadline: Instant::now() + Duration::from_millis(server.timings.call_default_ms),
    };
    Ok(server.router.call(taken).await?.said.map_err(failure_problem)?.body)
}

/// The same for an operator: the audit says who did what, and why it was refused if it was.
pub(super) async fn by_hand(
    server: &NodeServer,
    (by, what): (&AllowedAct, String),
    object: (&str, &str),
    errand: Errand,
) -> Result<String, Problem> {
    let done = run(server, object, errand).await;
    server.cluster.note(by, (what, None), done.as_ref().err().map(|problem| problem.detail.clone())).await;
    Ok(String::from_utf8_lossy(&done?).into_owned())
}
