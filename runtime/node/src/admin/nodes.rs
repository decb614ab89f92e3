//! `POST /v1/admin/...` for nodes: join tokens, step-down, add, drain, remove, quarantine and release.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::{Member, View};
use shardloom_api::access::{JoinToken, NewJoinToken};
use shardloom_api::nodes::{ChangedNode, NodeState, Quarantine, Removal, SteppedDown};
use shardloom_control::operations::{self, Decide, Decision, Release};
use shardloom_control::{ControlCommand, MembershipState};
use shardloom_sharding::ids::NodeId;

use super::access::join_token_lifetime;
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `POST /v1/admin/tokens`
pub async fn create_token(
    server: Arc<NodeServer>,
    request: AdminRequest<(), NewJoinToken>,
) -> Result<JoinToken, Problem> {
    let lifetime = join_token_lifetime(&server, &request.authorization, request.body.expires_in_s)?;
    let token = server.cluster.create_token(&request.authorization, lifetime).await?;
    Ok(JoinToken { token, expires_in_s: lifetime.as_secs() })
}

/// `POST /v1/admin/step-down`
pub async fn step_down(server: Arc<NodeServer>, request: AdminRequest) -> Result<SteppedDown, Problem> {
    let step_down_result = server.cluster.step_down().await;
    let rejection = step_down_result.as_ref().err().map(ToString::to_string);
    server.cluster.record_audit(&request.authorization, "transfer leadership".into(), None, rejection).await;
    Ok(SteppedDown { leader: Some(step_down_result?.to_string()) })
}

/// `POST /v1/admin/nodes/{id}/add`
pub async fn add(server: Arc<NodeServer>, request: AdminRequest) -> Result<ChangedNode, Problem> {
    let node = parse_node_id(&request.parameter)?;
    let command = decision_command(&server, node, Decision::Stand(MembershipState::Active));
    commit_node_change(&server, &request.authorization, node, command).await
}

/// `POST /v1/admin/nodes/{id}/drain`
pub async fn drain(server: Arc<NodeServer>, request: AdminRequest) -> Result<ChangedNode, Problem> {
    let node = parse_node_id(&request.parameter)?;
    if let Some(reason) = drain_blocker(&server.cluster.view(), node) {
        return Err(reject(&server, &request.authorization, format!("drain node {node}"), reason).await);
    }
    let command = decision_command(&server, node, Decision::Stand(MembershipState::Draining));
    let task_server = Arc::clone(&server);
    let drain = async move {
        transfer_leadership_from(&task_server, node).await;
        commit_node_change(&task_server, &request.authorization, node, command).await
    };
    server.run_to_completion(drain).await
}

/// `POST /v1/admin/nodes/{id}/remove?force=BOOL`
pub async fn remove(server: Arc<NodeServer>, request: AdminRequest<Removal>) -> Result<ChangedNode, Problem> {
    let node = parse_node_id(&request.parameter)?;
    let Removal { force } = request.query;
    if let Some(reason) = removal_blocker(&server.cluster.view(), node) {
        return Err(reject(&server, &request.authorization, format!("remove node {node}"), reason).await);
    }
    let command = decision_command(&server, node, Decision::Remove { force });
    let task_server = Arc::clone(&server);
    let remove = async move {
        if force || task_server.cluster.view().map.replica_count(node) == 0 {
            transfer_leadership_from(&task_server, node).await;
        }
        task_server.cluster.write_and_await_all_nodes(&request.authorization, command).await?;
        // Do not read the state from the view: a node does not learn of its own removal.
        Ok(ChangedNode { id: node.to_string(), state: NodeState::Removed })
    };
    server.run_to_completion(remove).await
}

/// `POST /v1/admin/nodes/{id}/quarantine`
pub async fn quarantine(
    server: Arc<NodeServer>,
    request: AdminRequest<(), Quarantine>,
) -> Result<ChangedNode, Problem> {
    let node = parse_node_id(&request.parameter)?;
    let reason =
        request.body.reason.unwrap_or_else(|| format!("requested by {}", request.authorization.author()));
    let quarantine = operations::Quarantine { node, reason };
    commit_node_change(&server, &request.authorization, node, ControlCommand::Quarantine(quarantine)).await
}

/// `POST /v1/admin/nodes/{id}/release`
pub async fn release(server: Arc<NodeServer>, request: AdminRequest) -> Result<ChangedNode, Problem> {
    let node = parse_node_id(&request.parameter)?;
    commit_node_change(&server, &request.authorization, node, ControlCommand::Release(Release { node })).await
}

/// Builds a membership change that is ignored if another decision about the node is committed first. This
/// matters because a request keeps running after its client has disconnected and contacted another node.
fn decision_command(server: &NodeServer, node: NodeId, decision: Decision) -> ControlCommand {
    ControlCommand::Decide(Decide { node, seen: server.cluster.view().applied, decision })
}

fn parse_node_id(id: &str) -> Result<NodeId, Problem> {
    id.parse().map_err(|error| Problem::new(Code::BadRequest, format!("{error}")))
}

/// Returns the reason why removing this member would leave the cluster without a possible leader. `force`
/// does not override this, because the removal could not be undone.
fn removal_blocker(view: &View, node: NodeId) -> Option<String> {
    let is_admitted = |member: &Member| member.state != NodeState::Pending;
    let is_staying = |other: &Member| other.live && other.state != NodeState::Draining;
    let target_member = view.members.get(&node).filter(|target_member| is_admitted(target_member))?;
    if any_other_member(view, node, is_staying) {
        return None;
    }
    if any_other_member(view, node, |other| other.live) {
        // The cluster already has a leader without this node if the node is dead.
        return target_member.live.then(|| {
            format!(
                "all other reachable nodes are draining, so the cluster would have no leader without node \
                 {node}: return one to service (`shardloom node add`) or add a new node, then try again"
            )
        });
    }
    Some(match any_other_member(view, node, is_admitted) {
        true => format!(
            "no other member is reachable, so the cluster would have no leader without node {node}: \
             restart another member or add a new node, then try again"
        ),
        false => format!(
            "node {node} is the last member of the cluster, so it cannot be removed: to decommission a \
             cluster, stop its nodes and delete their data"
        ),
    })
}

/// Returns the reason why this node cannot be drained: it is not a member yet, or no other node could take
/// over its shards and its vote.
fn drain_blocker(view: &View, node: NodeId) -> Option<String> {
    let target_member = view.members.get(&node)?;
    if target_member.state == NodeState::Pending {
        return Some(format!(
            "node {node} is waiting to be admitted, so there is nothing to drain: admit it with `shardloom \
             node add {node}`, or reject it with `shardloom node remove {node}`"
        ));
    }
    let is_staying = |member: &Member| member.live && member.state != NodeState::Draining;
    (!any_other_member(view, node, is_staying)).then(|| {
        format!(
            "no other live member can take over the shards of node {node}, so the drain would never \
             finish: restart the other nodes, add a new node, or put a waiting or draining node into \
             service (`shardloom node add`). To decommission a cluster, stop its nodes and delete their \
             data"
        )
    })
}

/// Transfers leadership if `node` is the leader. Otherwise, the moves that it had started would block calls
/// until a new leader is elected.
async fn transfer_leadership_from(server: &NodeServer, node: NodeId) {
    if server.cluster.view().leader == Some(node)
        && let Err(error) = server.cluster.step_down().await
    {
        tracing::info!(%node, %error, "failed to transfer leadership");
    }
}

/// Returns whether any member other than `node` matches the predicate.
fn any_other_member(view: &View, node: NodeId, predicate: impl Fn(&Member) -> bool) -> bool {
    view.members.iter().any(|(other, member)| *other != node && predicate(member))
}

/// Rejects a request before it reaches the control log, and records the rejection in the audit log.
async fn reject(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    action: String,
    reason: String,
) -> Problem {
    server.cluster.record_audit(authorization, action, None, Some(reason.clone())).await;
    Problem::new(Code::Refused, reason)
}

async fn commit_node_change(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    node: NodeId,
    command: ControlCommand,
) -> Result<ChangedNode, Problem> {
    server.cluster.write_and_await_all_nodes(authorization, command).await?;
    let view = server.cluster.view();
    let state = view.members.get(&node).map_or(NodeState::Removed, |member| member.state);
    Ok(ChangedNode { id: node.to_string(), state })
}
