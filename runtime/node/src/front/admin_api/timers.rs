//! `/v1/workloads/{name}/timers`, and whether they stand still.

use std::sync::Arc;

use shardloom_api::timers::{Acted, Change, ListQuery, ManyTimers, Timers, TimersChanged};
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetPaused;

use crate::front::asked::Asked;
use crate::objects::timers::listing;
use crate::problem::Problem;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/timers`
pub async fn list(server: Arc<NodeServer>, asked: Asked<ListQuery>) -> Result<Timers, Problem> {
    listing::list(&server, &asked.parameter, asked.query).await
}

/// `POST /v1/workloads/{name}/timers`
pub async fn change(server: Arc<NodeServer>, asked: Asked<(), Change>) -> Result<Acted, Problem> {
    listing::change(&server, &asked.by, &asked.parameter, asked.body).await
}

/// `POST /v1/workloads/{name}/timers/many`
pub async fn change_many(
    server: Arc<NodeServer>,
    asked: Asked<(), ManyTimers>,
) -> Result<TimersChanged, Problem> {
    let changed = listing::change_many(&server, &asked.by, &asked.parameter, asked.body.changes).await?;
    Ok(TimersChanged { changed })
}

/// `POST /v1/workloads/{name}/pause`
pub async fn pause(server: Arc<NodeServer>, asked: Asked) -> Result<Acted, Problem> {
    set_paused(&server, asked, true).await
}

/// `POST /v1/workloads/{name}/resume`
pub async fn resume(server: Arc<NodeServer>, asked: Asked) -> Result<Acted, Problem> {
    set_paused(&server, asked, false).await
}

async fn set_paused(server: &NodeServer, asked: Asked, paused: bool) -> Result<Acted, Problem> {
    let command = ControlCommand::SetPaused(SetPaused { name: asked.parameter, paused });
    server.cluster.write_everywhere(&asked.by, command).await?;
    Ok(Acted {})
}
