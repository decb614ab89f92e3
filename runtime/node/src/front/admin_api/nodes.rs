//! `POST /v1/admin/...` for nodes: tokens, step-down, add, drain, remove, quarantine, release.

use std::sync::Arc;

use shardloom_api::access::{JoinToken, NewJoinToken};
use shardloom_api::nodes::{Changed, NodeState, Quarantine, Removal, SteppedDown};
use shardloom_control::operations::{self, Decide, Decision, Release, RemoveMember, SetStanding};
use shardloom_control::{ControlCommand, Level, MemberStanding};
use shardloom_sharding::ids::NodeId;

use super::access::join_token_lifetime;
use crate::access::AllowedAct;
use crate::front::asked::Asked;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::{Member, View};

/// From this level of formats on the later of two decisions about a node holds.
const DECISIONS_SINCE: Level = Level(8);

/// `POST /v1/admin/tokens`
pub async fn create_token(
    server: Arc<NodeServer>,
    asked: Asked<(), NewJoinToken>,
) -> Result<JoinToken, Problem> {
    let life = join_token_lifetime(&server, &asked.by, asked.body.expires_in_s)?;
    let token = server.cluster.create_token(&asked.by, life).await?;
    Ok(JoinToken { token, expires_in_s: life.as_secs() })
}

/// `POST /v1/admin/step-down`
pub async fn step_down(server: Arc<NodeServer>, asked: Asked) -> Result<SteppedDown, Problem> {
    let stepped = server.cluster.step_down().await;
    let refused = stepped.as_ref().err().map(ToString::to_string);
    server.cluster.note(&asked.by, ("transfer leadership".into(), None), refused).await;
    Ok(SteppedDown { leader: Some(stepped?.to_string()) })
}

/// `POST /v1/admin/nodes/{id}/add`
pub async fn add(server: Arc<NodeServer>, asked: Asked) -> Result<Changed, Problem> {
    let node = node(&asked.parameter)?;
    let added = decided(&server, node, Decision::Stand(MemberStanding::Active));
    change(&server, &asked.by, node, added).await
}

/// `POST /v1/admin/nodes/{id}/drain`
pub async fn drain(server: Arc<NodeServer>, asked: Asked) -> Result<Changed, Problem> {
    let node = node(&asked.parameter)?;
    if let Some(refusal) = drains_never(&server.cluster.view(), node) {
        return Err(refuse(&server, &asked.by, format!("drain node {node}"), refusal).await);
    }
    let drained = decided(&server, node, Decision::Stand(MemberStanding::Draining));
    let steps = Arc::clone(&server);
    let drain = async move {
        have_another_lead(&steps, node).await;
        change(&steps, &asked.by, node, drained).await
    };
    server.see_through(drain).await
}

/// `POST /v1/admin/nodes/{id}/remove?force=BOOL`
pub async fn remove(server: Arc<NodeServer>, asked: Asked<Removal>) -> Result<Changed, Problem> {
    let node = node(&asked.parameter)?;
    let Removal { force } = asked.query;
    if let Some(refusal) = is_last(&server.cluster.view(), node) {
        return Err(refuse(&server, &asked.by, format!("remove node {node}"), refusal).await);
    }
    let removed = decided(&server, node, Decision::Remove { force });
    let steps = Arc::clone(&server);
    let remove = async move {
        if force || steps.cluster.view().map.held(node) == 0 {
            have_another_lead(&steps, node).await;
        }
        steps.cluster.write_everywhere(&asked.by, removed).await?;
        // This node does not hear of its own removal.
        Ok(Changed { id: node.to_string(), state: NodeState::Removed })
    };
    server.see_through(remove).await
}

/// `POST /v1/admin/nodes/{id}/quarantine`
pub async fn quarantine(server: Arc<NodeServer>, asked: Asked<(), Quarantine>) -> Result<Changed, Problem> {
    let node = node(&asked.parameter)?;
    let reason = asked.body.reason.unwrap_or_else(|| format!("requested by {}", asked.by.author()));
    let quarantine = operations::Quarantine { node, reason };
    change(&server, &asked.by, node, ControlCommand::Quarantine(quarantine)).await
}

/// `POST /v1/admin/nodes/{id}/release`
pub async fn release(server: Arc<NodeServer>, asked: Asked) -> Result<Changed, Problem> {
    let node = node(&asked.parameter)?;
    change(&server, &asked.by, node, ControlCommand::Release(Release { node })).await
}

/// A change of a member that has no effect if somebody decides about it before it is written: the steps of a
/// request go on after its client has left, and asked another node.
fn decided(server: &NodeServer, node: NodeId, decision: Decision) -> ControlCommand {
    let view = server.cluster.view();
    match decision {
        _ if view.formats >= DECISIONS_SINCE => {
            ControlCommand::Decide(Decide { node, seen: view.applied, decision })
        }
        Decision::Stand(standing) => ControlCommand::SetStanding(SetStanding { node, standing }),
        Decision::Remove { force } => ControlCommand::RemoveMember(RemoveMember { node, force }),
    }
}

fn node(id: &str) -> Result<NodeId, Problem> {
    id.parse().map_err(|error| Problem::new(Code::BadRequest, format!("{error}")))
}

/// Why this member must not be removed: without it nobody could lead the cluster. Not even by force, since
/// nothing would undo that.
fn is_last(view: &View, node: NodeId) -> Option<String> {
    let member = |member: &Member| member.state != NodeState::Pending;
    let stays = |other: &Member| other.live && other.state != NodeState::Draining;
    let removed = view.members.get(&node).filter(|removed| member(removed))?;
    if others(view, node, stays) {
        return None;
    }
    if others(view, node, |other| other.live) {
        // The cluster is led without a node that is dead already.
        return removed.live.then(|| {
            format!(
                "all other reachable nodes are draining, so the cluster would have no leader without node \
                 {node}: return one to service (`shardloom node add`) or add a new node, then try again"
            )
        });
    }
    Some(match others(view, node, member) {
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

/// Why this member must not be drained: it is none yet, or nobody else could take on what it holds, its vote
/// included.
fn drains_never(view: &View, node: NodeId) -> Option<String> {
    let drained = view.members.get(&node)?;
    if drained.state == NodeState::Pending {
        return Some(format!(
            "node {node} is waiting to be admitted, so there is nothing to drain: admit it with `shardloom \
             node add {node}`, or reject it with `shardloom node remove {node}`"
        ));
    }
    let stays = |member: &Member| member.live && member.state != NodeState::Draining;
    (!others(view, node, stays)).then(|| {
        format!(
            "no other live member can take over the shards of node {node}, so the drain would never \
             finish: restart the other nodes, add a new node, or put a waiting or draining node into \
             service (`shardloom node add`). To decommission a cluster, stop its nodes and delete their \
             data"
        )
    })
}

/// Before the leader goes, another leads: moves that it had begun would hold up calls until a new one is
/// elected.
async fn have_another_lead(server: &NodeServer, node: NodeId) {
    if server.cluster.view().leader == Some(node)
        && let Err(error) = server.cluster.step_down().await
    {
        tracing::info!(%node, %error, "failed to transfer leadership");
    }
}

/// Whether some other node is like this.
fn others(view: &View, node: NodeId, like: impl Fn(&Member) -> bool) -> bool {
    view.members.iter().any(|(other, member)| *other != node && like(member))
}

/// What is refused before it gets to the control log; the audit has it all the same.
async fn refuse(server: &NodeServer, by: &AllowedAct, what: String, refusal: String) -> Problem {
    server.cluster.note(by, (what, None), Some(refusal.clone())).await;
    Problem::new(Code::Refused, refusal)
}

async fn change(
    server: &NodeServer,
    by: &AllowedAct,
    node: NodeId,
    command: ControlCommand,
) -> Result<Changed, Problem> {
    server.cluster.write_everywhere(by, command).await?;
    let view = server.cluster.view();
    let state = view.members.get(&node).map_or(NodeState::Removed, |member| member.state);
    Ok(Changed { id: node.to_string(), state })
}
