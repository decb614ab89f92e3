//! Runs an internal operation on an object between two of its calls, on whichever node owns it.

use std::time::Duration;

use bytes::Bytes;
use shardloom::access::AuthorizedAction;
use shardloom::calls::outcome::failure_problem;
use shardloom::calls::request::CallRequest;
use shardloom::calls::task::RESTORE_POINT_HEADER;
use shardloom::problem::{Code, Problem};
use shardloom_api::messages::CHANGES_MAX;
use shardloom_api::timers::Act;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::durable_objects::is_object_key;
use shardloom_protocol::operation::Operation;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Runs an operation through the call queue of a workload's key, and returns the owner's reply.
pub(crate) async fn run(
    server: &NodeServer,
    workload: &str,
    key: &str,
    operation: Operation,
) -> Result<Bytes, Problem> {
    Ok(exchange(server, workload, key, operation, Duration::from_millis(server.timings.call_default_ms))
        .await?
        .body)
}

/// Returns the restore point that an edit has started.
pub(crate) fn restore_point(reply: &GuestReply) -> Option<u64> {
    reply.headers.iter().find(|(name, _)| name == RESTORE_POINT_HEADER)?.1.parse().ok()
}

/// Like [`run`], with another timeout than that of a call, and with the reply's headers.
pub(super) async fn exchange(
    server: &NodeServer,
    workload: &str,
    key: &str,
    operation: Operation,
    timeout: Duration,
) -> Result<GuestReply, Problem> {
    let request = GuestRequest {
        key: key.to_owned(),
        method: String::new(),
        headers: Vec::new(),
        body: Bytes::new(),
        http: None,
    };
    send(server, workload, request, operation, timeout).await
}

pub(crate) async fn send(
    server: &NodeServer,
    workload: &str,
    request: GuestRequest,
    operation: Operation,
    timeout: Duration,
) -> Result<GuestReply, Problem> {
    check_durable_object(server, workload, &request.key, &operation)?;
    let open_call = server.router.register_call();
    let this_node = server.cluster.view().this_node;
    let deadline = Instant::now() + timeout;
    let call = CallRequest::internal(open_call.id(), request, operation, this_node, deadline);
    server.router.call(workload, None, call).await?.result.map_err(failure_problem)
}

/// Rejects a write that a Worker could never read: one under a mistyped key, or to the SDK's own rows.
fn check_durable_object(
    server: &NodeServer,
    workload: &str,
    key: &str,
    operation: &Operation,
) -> Result<(), Problem> {
    let writes = match operation {
        Operation::EditRows(_) | Operation::Replace(_) | Operation::Restore(_) => true,
        Operation::Sql(command) => command.is_write,
        _ => false,
    };
    if !writes
        || !server.cluster.view().workloads.get(workload).is_some_and(|now| now.spec.has_durable_objects())
    {
        return Ok(());
    }
    let detail = if !is_object_key(key) {
        format!(
            "{key:?} is not the key of a Durable Object, which has the form CLASS/ID; nothing was changed. To list \
             the keys, run `shardloom objects {workload}`"
        )
    } else if matches!(operation, Operation::EditRows(_)) {
        "the rows of a Durable Object are not the program's storage; nothing was changed. Its key-value storage is \
         the table _cf_KV, which `shardloom sql --write` can edit"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::BadRequest, detail))
}

/// Like [`run`], on behalf of an operator. The audit log records the operator, the action and any rejection.
pub(crate) async fn run_audited(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    action: String,
    workload: &str,
    key: &str,
    operation: Operation,
) -> Result<GuestReply, Problem> {
    let timeout = Duration::from_millis(server.timings.call_default_ms);
    let result = exchange(server, workload, key, operation, timeout).await;
    let rejection = result.as_ref().err().map(|problem| problem.detail.clone());
    server.cluster.record_audit(authorization, action, None, rejection).await;
    result
}

/// An operator's change to one timer or message.
pub(super) struct QueuedChange<'a> {
    pub(super) key: &'a str,
    pub(super) act: Act,
    pub(super) operation: Operation,
}

/// Rejects a request with too many changes. `noun` is "timer" or "message".
pub(super) fn check_change_count(count: usize, noun: &str) -> Result<(), Problem> {
    if count > CHANGES_MAX {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a request can change at most {CHANGES_MAX} {noun}s"),
        ));
    }
    Ok(())
}

/// Applies changes in order and writes one audit entry. Returns the number of timers or messages that were
/// found. If a change fails, the earlier ones remain in effect.
pub(super) async fn apply_changes(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    noun: &str,
    changes: Vec<QueuedChange<'_>>,
) -> Result<usize, Problem> {
    let (mut runs, mut drops, mut failure) = (0, 0, None);
    for QueuedChange { key, act, operation } in changes {
        match run(server, workload, key, operation).await {
            Ok(_) if act == Act::Drop => drops += 1,
            Ok(_) => runs += 1,
            Err(problem) if problem.code == Code::NotFound => {}
            Err(problem) => {
                failure = Some(problem);
                break;
            }
        }
    }
    let action = format!("run {runs} and drop {drops} {noun}(s) in {workload}");
    server.cluster.record_audit(authorization, action, None, None).await;
    failure.map_or(Ok(runs + drops), Err)
}
