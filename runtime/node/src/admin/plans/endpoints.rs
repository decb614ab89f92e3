//! `/v1/admin/plan` and `/v1/admin/rebalance`: previews a rebalancing plan and applies it.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::plan::{self, Carried, Order, Ordered, Plan, PlanQuery};
use shardloom_control::{TokenRole, WeigherConfig};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::plan::{NodeBalance, Reason};
use shardloom_sharding::protocol::leader::{
    self, NodeForecast, PlanAssumption, PlanPreview, PlannedMove, PreviewRequest, RebalancingMode,
};

use crate::admin::plans;
use crate::admin::weigh::{self, WeigherChoice, endpoints as weigher};
use crate::ingress::admin_request::AdminRequest;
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
    Ok(Plan { balance_threshold, ..to_api_plan(&server.cluster.view(), &preview, &sizes) })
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
fn to_api_plan(view: &View, preview: &PlanPreview, sizes: &[Option<u64>]) -> Plan {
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
        pool: view.pool_name(planned_move.shard).to_owned(),
        from: planned_move.from.map(|node| node.to_string()),
        to: name(planned_move.to),
        gains: names(&planned_move.gains),
        loses: names(&planned_move.loses),
        reason: planned_move.reason.name().into(),
        why: explain(planned_move.reason),
        copy_bytes: copy_bytes(planned_move),
    };
    let bytes_per_move: Vec<Option<u64>> = preview.moves.iter().map(copy_bytes).collect();
    let before = FairShares::new(view, preview, |node| &node.before);
    let after = FairShares::new(view, preview, |node| &node.after);
    let node = |outlook: &NodeForecast| plan::NodeOutlook {
        node: name(outlook.node),
        supposed: outlook.simulated.is_some(),
        capacity: outlook.after.capacity,
        before: before.to_api_load(outlook),
        after: after.to_api_load(outlook),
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
        busiest_before: before.busiest(preview),
        busiest_after: after.busiest(preview),
        moves: preview.moves.iter().map(to_api_move).collect(),
        nodes: preview.nodes.iter().map(node).collect(),
    }
}

/// The nodes' fair shares on one side of a plan. A node is compared with those that are in the same pools.
struct FairShares<'a> {
    view: &'a View,
    side: fn(&NodeForecast) -> &NodeBalance,
    /// By the nodes' membership in each pool.
    totals: BTreeMap<Vec<bool>, Totals>,
}

#[derive(Default)]
struct Totals {
    weight: u64,
    capacity: u64,
}

impl<'a> FairShares<'a> {
    fn new(view: &'a View, preview: &PlanPreview, side: fn(&NodeForecast) -> &NodeBalance) -> FairShares<'a> {
        let mut totals: BTreeMap<Vec<bool>, Totals> = BTreeMap::new();
        // A node that owns nothing on this side of the plan is leaving, or has not joined yet.
        for node in preview.nodes.iter().filter(|node| side(node).owned > 0) {
            let peers = totals.entry(memberships(view, node.node)).or_default();
            peers.weight += side(node).owned_weight;
            peers.capacity += u64::from(side(node).capacity);
        }
        FairShares { view, side, totals }
    }

    /// Returns the node's weight as a fraction of its capacity-based share, or `None` if it has no share.
    fn load(&self, node: &NodeForecast) -> Option<f64> {
        let (peers, balance) = (self.totals.get(&memberships(self.view, node.node))?, (self.side)(node));
        let share = peers.weight as f64 * f64::from(balance.capacity) / peers.capacity.max(1) as f64;
        (share > 0.0).then(|| balance.owned_weight as f64 / share)
    }

    fn busiest(&self, preview: &PlanPreview) -> Option<f64> {
        preview.nodes.iter().filter_map(|node| self.load(node)).max_by(f64::total_cmp)
    }

    fn to_api_load(&self, node: &NodeForecast) -> Carried {
        let NodeBalance { owned, owned_weight, held, held_weight, .. } = *(self.side)(node);
        Carried { owned, owned_weight, held, held_weight, load: self.load(node) }
    }
}

/// Returns whether each pool admits a node. A simulated node is in all pools.
fn memberships(view: &View, node: NodeId) -> Vec<bool> {
    let member = view.members.get(&node);
    view.pools.iter().map(|(_, pool)| member.is_none_or(|member| pool.admits(&member.labels))).collect()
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
