//! Forwards plan requests to the leader. Only the leader knows which nodes are unreachable and which moves
//! are in progress, so it creates and executes all plans.

use std::time::Duration;

use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder,
};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Timeout for the leader's reply. Planning ten thousand shards takes a few milliseconds.
const PLAN_WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the plan that the leader would make. Fails with `no-leader`, or with `bad-request` for an invalid
/// what-if scenario.
pub async fn preview(server: &NodeServer, request: PreviewRequest) -> Result<PlanPreview, Problem> {
    match request_leader(server, PeerRequest::Plan(request)).await? {
        PeerReply::Plan(plan) => plan.map(|preview| *preview).map_err(to_problem),
        other => Err(unexpected(&other)),
    }
}

/// Tells the leader to execute a plan. Fails with `no-leader`, or with `refused` if the plan is unknown or
/// stale. A rejected plan changes nothing.
pub async fn execute(server: &NodeServer, order: RebalanceOrder) -> Result<AcceptedPlan, Problem> {
    match request_leader(server, PeerRequest::Order(order)).await? {
        PeerReply::Order(ordered) => ordered.map_err(to_problem),
        other => Err(unexpected(&other)),
    }
}

async fn request_leader(server: &NodeServer, request: PeerRequest) -> Result<PeerReply, Problem> {
    let view = server.cluster.view();
    let internal = |detail: String| Problem::new(Code::Internal, detail);
    match view.leader {
        None => Err(Problem::new(Code::NoLeader, "cannot plan moves: the cluster has no leader")),
        Some(leader) if leader == view.this_node => Ok(match request {
            PeerRequest::Order(order) => PeerReply::Order(server.cluster.execute_plan(order).await),
            PeerRequest::Plan(plan_request) => {
                PeerReply::Plan(server.cluster.plan(plan_request).await.map(Box::new))
            }
            other => return Err(internal(format!("unexpected request for the leader: {other:?}"))),
        }),
        Some(leader) => {
            let bytes = request.encode().map_err(|error| internal(error.to_string()))?;
            let deadline = Instant::now() + PLAN_WAIT_MAX;
            let reply = server.cluster.request(leader, TrafficClass::Bulk, bytes, deadline).await;
            let reply = reply.map_err(|error| {
                internal(format!(
                    "leader {leader} did not respond ({error}): try again. `shardloom status` shows whether \
                     the requested operation has started"
                ))
            })?;
            PeerReply::decode(&reply).map_err(|error| internal(error.to_string()))
        }
    }
}

fn to_problem(rejection: PlanRejection) -> Problem {
    let code = match rejection {
        PlanRejection::NotLeader => Code::NoLeader,
        PlanRejection::UnknownNode(_) | PlanRejection::TooManyNodes | PlanRejection::WrongWeights => {
            Code::BadRequest
        }
        PlanRejection::UnknownPlan(_) | PlanRejection::Hypothetical(..) | PlanRejection::MapChanged(_) => {
            Code::Refused
        }
    };
    Problem::new(code, rejection.to_string())
}

fn unexpected(reply: &PeerReply) -> Problem {
    Problem::new(Code::Internal, format!("unexpected reply from the leader: {reply:?}"))
}
