//! The endpoints that list, show and change workflow runs.

use std::sync::Arc;

use shardloom::problem::Problem;
use shardloom_api::workflows::{
    WorkflowBatch, WorkflowBatchResult, WorkflowChange, WorkflowChanged, WorkflowDetails, WorkflowListQuery,
    WorkflowQuery, WorkflowRuns,
};

use crate::admin::audit::audit_read;
use crate::admin::workflows;
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/workflows`
pub async fn list(
    server: Arc<NodeServer>,
    request: AdminRequest<WorkflowListQuery>,
) -> Result<WorkflowRuns, Problem> {
    workflows::list(&server, &request.parameter, request.query).await
}

/// `GET /v1/workloads/{name}/workflow?key=KEY`
pub async fn show(
    server: Arc<NodeServer>,
    request: AdminRequest<WorkflowQuery>,
) -> Result<WorkflowDetails, Problem> {
    let details = workflows::show(&server, &request.parameter, &request.query).await?;
    if request.query.values {
        audit_read(&server, &request.authorization, "read", &request.parameter, &request.query.key).await;
    }
    Ok(details)
}

/// `POST /v1/workloads/{name}/workflow`
pub async fn change(
    server: Arc<NodeServer>,
    request: AdminRequest<(), WorkflowChange>,
) -> Result<WorkflowChanged, Problem> {
    workflows::changes::change(&server, &request.authorization, &request.parameter, request.body).await
}

/// `POST /v1/workloads/{name}/workflows`
pub async fn change_many(
    server: Arc<NodeServer>,
    request: AdminRequest<(), WorkflowBatch>,
) -> Result<WorkflowBatchResult, Problem> {
    workflows::changes::change_many(&server, &request.authorization, &request.parameter, request.body).await
}
