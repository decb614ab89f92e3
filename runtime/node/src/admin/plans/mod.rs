//! Forwards plan requests to the leader. Only the leader knows which nodes are unreachable and which moves
//! are in progress, so it creates and executes all plans.

pub mod endpoints;

use std::time::Duration;

use shardloom::cluster::peers::RpcError;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::peer::rpc::{self, Rpc};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::leader::{
    AcceptedPlan, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder,
};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Timeout for the leader's reply. Planning ten thousand shards takes a few milliseconds.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the plan that the leader would make. Fails with `no-leader`, or with `bad-request` for an invalid
/// what-if scenario.
pub async fn preview(server: &NodeServer, request: PreviewRequest) -> Result<PlanPreview, Problem> {
    let preview = match remote_leader(server)? {
        None => server.cluster.plan(request).await,
        Some(leader) => send(server, leader, rpc::Plan(request)).await?.map(|preview| *preview),
    };
    preview.map_err(to_problem)
}

/// Tells the leader to execute a plan. Fails with `no-leader`, or with `refused` if the plan is unknown or
/// stale. A rejected plan changes nothing.
pub async fn execute(server: &NodeServer, order: RebalanceOrder) -> Result<AcceptedPlan, Problem> {
    let plan = match remote_leader(server)? {
        None => server.cluster.execute_plan(order).await,
        Some(leader) => send(server, leader, rpc::Order(order)).await?,
    };
    plan.map_err(to_problem)
}

/// Returns the leader, or `None` if this node is the leader.
fn remote_leader(server: &NodeServer) -> Result<Option<NodeId>, Problem> {
    let view = server.cluster.view();
    match view.leader {
        None => Err(Problem::new(Code::NoLeader, "cannot plan moves: the cluster has no leader")),
        Some(leader) => Ok((leader != view.this_node).then_some(leader)),
    }
}

async fn send<R: Rpc>(server: &NodeServer, leader: NodeId, request: R) -> Result<R::Reply, Problem> {
    let reply = server.cluster.rpc(leader, TrafficClass::Bulk, request, Instant::now() + PLAN_TIMEOUT).await;
    reply.map_err(|error| {
        let detail = match error {
            RpcError::NoReply(error) => format!(
                "leader {leader} did not respond ({error}): try again. `shardloom status` shows whether the \
                 requested operation has started"
            ),
            RpcError::Codec(error) => error.to_string(),
            RpcError::Unexpected(reply) => format!("unexpected reply from the leader: {reply:?}"),
        };
        Problem::new(Code::Internal, detail)
    })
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
