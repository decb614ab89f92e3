//! `/v1/admin/operations`: lists, starts, completes and aborts multi-step admin operations.

use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::calendar::now_unix_ms;
use shardloom_api::operations::{
    Aborted, AdminOperation, Completed, OperationList, OperationState, OperationSummary, OperationType,
    StartOperation, StoredBackup,
};
use shardloom_control::TokenRole;
use shardloom_control::admin_operations::{self as control, EndReason, OperationKind, ReshardPhase};
use shardloom_control::operations::{AdminStep, FirstStep, RetainForBackup, StartConversion};

use super::endpoints::retention_deadline;
use crate::admin::backup::restore::check_staging;
use crate::admin::operations;
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/admin/operations`
pub async fn list(server: Arc<NodeServer>, request: AdminRequest) -> Result<OperationList, Problem> {
    let view = server.cluster.view();
    let ended_operations = view.operations.ended().rev().map(|ended_operations| AdminOperation {
        state: match ended_operations.ending {
            EndReason::Completed => OperationState::Completed,
            EndReason::Aborted => OperationState::Aborted,
            EndReason::Superseded => OperationState::Superseded,
            EndReason::Expired => OperationState::Expired,
        },
        ended_at: Some(ended_operations.index),
        ..describe(&view, &ended_operations.operation)
    });
    let redact = |operation: AdminOperation| match request.role {
        TokenRole::Admin => operation,
        _ => AdminOperation { token: None, directory: None, options: Vec::new(), ..operation },
    };
    Ok(OperationList {
        index: Some(view.applied),
        operations: view
            .operations
            .running()
            .map(|operation| describe(&view, operation))
            .chain(ended_operations)
            .map(redact)
            .collect(),
    })
}

/// `POST /v1/admin/operations`
pub async fn start(
    server: Arc<NodeServer>,
    request: AdminRequest<(), StartOperation>,
) -> Result<AdminOperation, Problem> {
    let StartOperation { kind, token, workload, invocation } = request.body;
    let first = match (kind, workload) {
        (OperationType::Backup, None) => {
            let unknown = || {
                Problem::new(Code::NoLeader, "this node is still waiting for clock readings from the voters")
            };
            let deadline = retention_deadline(&server).ok_or_else(unknown)?;
            FirstStep::Backup(RetainForBackup { backup: token, until: Some(deadline) })
        }
        (OperationType::ToObjects, Some(name)) => {
            check_staging(&server.cluster.view())?;
            FirstStep::ToObjects(StartConversion { name, token })
        }
        _ => {
            let detail = "`kind` must be \"backup\" without a `workload`, or \"to-objects\" with one";
            return Err(Problem::new(Code::BadRequest, detail));
        }
    };
    server
        .cluster
        .write_and_await_all_nodes(&request.authorization, operations::begin(invocation, first))
        .await?;
    let view = server.cluster.view();
    // Another entry may have ended the operation already. The client learns that at its next step.
    let ended_operations = view.operations.ended().rev().map(|ended_operations| &ended_operations.operation);
    let started = view
        .operations
        .running()
        .chain(ended_operations)
        .find(|operation| operation.kind.token() == Some(token));
    let not_visible_error =
        || Problem::new(Code::NoLeader, "the operation has started, but is not yet visible on this node");
    started.map(|operation| describe(&view, operation)).ok_or_else(not_visible_error)
}

/// `POST /v1/admin/operations/{id}/complete`
pub async fn complete(server: Arc<NodeServer>, request: AdminRequest) -> Result<Completed, Problem> {
    let step = AdminStep::Complete { operation: parse_id(&request.parameter)? };
    server.cluster.write_and_await_all_nodes(&request.authorization, step.into()).await?;
    Ok(Completed {})
}

/// `POST /v1/admin/operations/{id}/commit`
pub async fn commit(
    server: Arc<NodeServer>,
    request: AdminRequest<(), StoredBackup>,
) -> Result<Completed, Problem> {
    let operation = parse_id(&request.parameter)?;
    let now = server.router.time.now().unwrap_or_else(now_unix_ms);
    let step = AdminStep::CommitBackup { operation, unix_ms: (!request.body.partial).then_some(now) };
    server.cluster.write_and_await_all_nodes(&request.authorization, step.into()).await?;
    Ok(Completed {})
}

/// `DELETE /v1/admin/operations/{id}`
pub async fn abort(server: Arc<NodeServer>, request: AdminRequest) -> Result<Aborted, Problem> {
    Ok(Aborted {
        rows_deleted: operations::abort(&server, &request.authorization, parse_id(&request.parameter)?)
            .await?,
    })
}

fn parse_id(text: &str) -> Result<u64, Problem> {
    text.parse().map_err(|_| Problem::new(Code::BadRequest, "the id of an operation must be a number"))
}

/// Summarizes an operation for `status`.
pub fn summarize(operation: &control::AdminOperation) -> OperationSummary {
    let kind = match operation.kind {
        OperationKind::Backup { .. } => OperationType::Backup,
        OperationKind::Restore { .. } => OperationType::Restore,
        OperationKind::ToObjects(_) => OperationType::ToObjects,
        OperationKind::Reshard(_) => OperationType::Reshard,
    };
    let workloads = operation.kind.workloads().into_iter().map(str::to_owned).collect();
    OperationSummary { id: operation.id, kind, workloads }
}

fn describe(view: &View, operation: &control::AdminOperation) -> AdminOperation {
    let reshard_phase = match &operation.kind {
        OperationKind::Reshard(reshard) => Some(reshard.phase),
        _ => None,
    };
    let is_staged = |restore| {
        view.restores.staged().is_some_and(|staged| staged.number == restore)
            || operation.kind.workloads().iter().any(|name| view.restores.last_aborted(name) == restore)
    };
    AdminOperation {
        summary: summarize(operation),
        state: OperationState::Running,
        ended_at: None,
        replaces_state: operation.restore().is_some()
            || reshard_phase.is_some_and(|phase| phase != ReshardPhase::Draining),
        is_staged: operation.restore().is_some_and(is_staged)
            || matches!(reshard_phase, Some(ReshardPhase::Copying(_))),
        backup: match &operation.kind {
            OperationKind::Restore { backup, .. } => Some(backup.to_string()),
            _ => None,
        },
        token: operation.kind.token().filter(|_| !operation.kind.is_backup()),
        directory: operation.invocation.directory.clone(),
        options: operation.invocation.options.clone(),
    }
}
