//! `/v1/workloads/{name}/timers`: lists, changes, pauses and resumes timers.

use std::sync::Arc;

use shardloom::calls::lookup::check_not_gateway;
use shardloom::problem::Problem;
use shardloom_api::timers::{ManyTimers, TimerAck, TimerChange, TimerListQuery, Timers, TimersChanged};
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetPaused;

use crate::ingress::admin_request::AdminRequest;
use crate::objects::timers::listing;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/timers`
pub async fn list(server: Arc<NodeServer>, request: AdminRequest<TimerListQuery>) -> Result<Timers, Problem> {
    listing::list(&server, &request.parameter, request.query).await
}

/// `POST /v1/workloads/{name}/timers`
pub async fn change(
    server: Arc<NodeServer>,
    request: AdminRequest<(), TimerChange>,
) -> Result<TimerAck, Problem> {
    listing::change(&server, &request.authorization, &request.parameter, request.body).await
}

/// `POST /v1/workloads/{name}/timers/many`
pub async fn change_many(
    server: Arc<NodeServer>,
    request: AdminRequest<(), ManyTimers>,
) -> Result<TimersChanged, Problem> {
    let outcome =
        listing::change_many(&server, &request.authorization, &request.parameter, request.body.changes)
            .await?;
    Ok(TimersChanged { changed: outcome })
}

/// `POST /v1/workloads/{name}/pause`
pub async fn pause(server: Arc<NodeServer>, request: AdminRequest) -> Result<TimerAck, Problem> {
    if let Some(workload) = server.cluster.view().workloads.get(&request.parameter) {
        check_not_gateway(workload)?;
    }
    set_paused(&server, request, true).await
}

/// `POST /v1/workloads/{name}/resume`
pub async fn resume(server: Arc<NodeServer>, request: AdminRequest) -> Result<TimerAck, Problem> {
    set_paused(&server, request, false).await
}

async fn set_paused(
    server: &NodeServer,
    request: AdminRequest,
    is_paused: bool,
) -> Result<TimerAck, Problem> {
    let command = ControlCommand::SetPaused(SetPaused { name: request.parameter, paused: is_paused });
    server.cluster.write_and_await_all_nodes(&request.authorization, command).await?;
    Ok(TimerAck {})
}
