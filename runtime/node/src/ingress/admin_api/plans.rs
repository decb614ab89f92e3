//! `/v1/admin/plan` and `/v1/admin/rebalance`: previews a rebalancing plan and applies it.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom_api::plan::{self, Carried, Order, Ordered, Plan, PlanQuery};
use shardloom_control::{TokenRole, WeigherConfig};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::plan::{NodeBalance, Reason};
use shardloom_sharding::protocol::leader::{
    self, NodeForecast, PlanAssumption, PlanPreview, PlannedMove, PreviewRequest, RebalancingMode,
};

use super::weigher;
use crate::ingress::admin_request::AdminRequest;
use crate::operate::plans;
use crate::operate::weigh::{self, WeigherChoice};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Running a component requires the deployer role, as it does everywhere else.
pub async fn plan(server: Arc<NodeServer>, request: AdminRequest<PlanQuery>) -> Result<Plan, Problem> {
    let PlanQuery { without: excluded_nodes, with_nodes, component, built_in, config } = request.query;
    let excluded_nodes: Result<Vec<NodeId>, _> =
        excluded_nodes.split(',').filter(|id| !id.is_empty()).map(str::parse).collect();
    let excluded_nodes = excluded_nodes.map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let choice = weigher::parse_choice(component, built_in)?;
    let config: Option<WeigherConfig> =
        config.as_deref().map(serde_json::from_str).transpose().map_err(|error| {
            Problem::new(Code::BadRequest, format!("config is not a JSON object of strings: {error}"))
        })?;
    let runs_component = config.is_some() || matches!(choice, Some(WeigherChoice::Component(_)));
    if runs_component && request.role < TokenRole::Deployer {
        let detail =
            format!("running a component requires the deployer role, but this is a {} token", request.role);
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let weights = match (choice, config) {
        (None, None) => None,
        (choice, config) => {
            let weight_rows = weigh::dry_run(&server, choice, &config.unwrap_or_default()).await?;
            Some(weight_rows.iter().map(|row| row.weight).collect())
        }
    };
    let plan_request = PreviewRequest { without: excluded_nodes, with_nodes, weights };
    let sizes = weigh::state_sizes(&server, &server.cluster.view()).await;
    let preview = plans::preview(&server, plan_request).await?;
    let balance_threshold = Some(server.cluster.view().settings.balance_threshold_percent());
    Ok(Plan { balance_threshold, ..to_api_plan(&preview, &sizes) })
}

/// `POST /v1/admin/rebalance`. The body may specify a plan.
pub async fn rebalance(
    server: Arc<NodeServer>,
    request: AdminRequest<(), Order>,
) -> Result<Ordered, Problem> {
    let Order { plan } = request.body;
    let action = plan
        .map_or_else(|| "rebalance all shards".to_owned(), |plan| format!("apply rebalancing plan {plan}"));
    let outcome =
        plans::execute(&server, plan.map_or(leader::RebalanceOrder::Now, leader::RebalanceOrder::Plan)).await;
    let rejection = outcome.as_ref().err().map(|problem| problem.detail.clone());
    server.cluster.record_audit(&request.authorization, action, None, rejection).await;
    let outcome = outcome?;
    Ok(Ordered { plan: outcome.id.to_string(), moves: outcome.moves })
}

/// Converts a preview to an API plan, including the bytes that each move copies. `sizes` holds each shard's
/// state size in bytes, where known.
fn to_api_plan(preview: &PlanPreview, sizes: &[Option<u64>]) -> Plan {
    let hypothetical: BTreeMap<NodeId, String> = preview
        .nodes
        .iter()
        .filter_map(|outlook| Some((outlook.node, format!("new-{}", outlook.simulated?))))
        .collect();
    let name = |node: NodeId| hypothetical.get(&node).cloned().unwrap_or_else(|| node.to_string());
    let names = |nodes: &[NodeId]| nodes.iter().map(|node| name(*node)).collect();
    let copy_bytes = |planned_move: &PlannedMove| {
        let size = if planned_move.gains.is_empty() {
            Some(0)
        } else {
            sizes.get(planned_move.shard.index()).copied()?
        };
        size.map(|bytes| bytes * planned_move.gains.len() as u64)
    };
    let explain = |reason: Reason| {
        let text = reason.to_string();
        reason.node().map_or_else(|| text.clone(), |node| text.replace(&node.to_string(), &name(node)))
    };
    let to_api_move = |planned_move: &PlannedMove| plan::PlannedMove {
        shard: planned_move.shard.0,
        from: planned_move.from.map(|node| node.to_string()),
        to: name(planned_move.to),
        gains: names(&planned_move.gains),
        loses: names(&planned_move.loses),
        reason: planned_move.reason.name().into(),
        why: explain(planned_move.reason),
        copy_bytes: copy_bytes(planned_move),
    };
    let bytes_per_move: Vec<Option<u64>> = preview.moves.iter().map(copy_bytes).collect();
    let (before, after) =
        (ClusterTotals::new(preview, |node| &node.before), ClusterTotals::new(preview, |node| &node.after));
    let node = |outlook: &NodeForecast| plan::NodeOutlook {
        node: name(outlook.node),
        supposed: outlook.simulated.is_some(),
        capacity: outlook.after.capacity,
        before: before.to_api_load(&outlook.before),
        after: after.to_api_load(&outlook.after),
    };
    Plan {
        plan: preview.id.to_string(),
        supposes: preview.assumption.map(to_api_assumption),
        why_not: preview.assumption.map(|hypothetical| hypothetical.to_string()),
        levelling: to_api_rebalancing(preview.rebalancing),
        resting: preview.cooling_down,
        under_way: preview.in_progress,
        balance_threshold: None,
        copies: preview.moves.iter().map(|planned_move| planned_move.gains.len()).sum(),
        copy_bytes: bytes_per_move.iter().flatten().sum(),
        unknown_sizes: bytes_per_move.iter().filter(|bytes| bytes.is_none()).count(),
        busiest_before: before.busiest(preview, |node| &node.before),
        busiest_after: after.busiest(preview, |node| &node.after),
        moves: preview.moves.iter().map(to_api_move).collect(),
        nodes: preview.nodes.iter().map(node).collect(),
    }
}

/// Total weight and capacity of all nodes, used to compute each node's load relative to its fair share.
struct ClusterTotals {
    weight: u64,
    capacity: u64,
}

impl ClusterTotals {
    fn new(preview: &PlanPreview, side: impl Fn(&NodeForecast) -> &NodeBalance) -> ClusterTotals {
        let weight = preview.nodes.iter().map(|node| side(node).owned_weight).sum();
        // Exclude nodes that own nothing on this side of the plan, because they are leaving or have not
        // joined yet.
        let counts = preview.nodes.iter().filter(|node| side(node).owned > 0);
        ClusterTotals { weight, capacity: counts.map(|node| u64::from(side(node).capacity)).sum() }
    }

    /// Returns the node's weight as a fraction of its capacity-based share, or `None` if it has no share.
    fn load(&self, node: &NodeBalance) -> Option<f64> {
        let share = self.weight as f64 * f64::from(node.capacity) / self.capacity.max(1) as f64;
        (share > 0.0).then(|| node.owned_weight as f64 / share)
    }

    fn busiest(&self, preview: &PlanPreview, side: impl Fn(&NodeForecast) -> &NodeBalance) -> Option<f64> {
        preview.nodes.iter().filter_map(|node| self.load(side(node))).max_by(f64::total_cmp)
    }

    fn to_api_load(&self, node: &NodeBalance) -> Carried {
        Carried {
            owned: node.owned,
            owned_weight: node.owned_weight,
            held: node.held,
            held_weight: node.held_weight,
            load: self.load(node),
        }
    }
}

fn to_api_assumption(hypothetical: PlanAssumption) -> plan::Supposed {
    match hypothetical {
        PlanAssumption::MoreNodes => plan::Supposed::MoreNodes,
        PlanAssumption::FewerNodes => plan::Supposed::FewerNodes,
        PlanAssumption::OtherWeights => plan::Supposed::OtherWeights,
    }
}

/// Converts the automatic rebalancing mode to its API form.
pub fn to_api_rebalancing(mode: RebalancingMode) -> plan::Levelling {
    match mode {
        RebalancingMode::On => plan::Levelling::On,
        RebalancingMode::Paused => plan::Levelling::Paused,
    }
}
