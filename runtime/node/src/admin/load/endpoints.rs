//! `/v1/load` and `/v1/workloads/{name}/shard`: the busiest parts of the cluster, and the shard of a key.

use std::sync::Arc;
use std::time::Duration;

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::load::{
    CallRates, KeyShard, KeyShardQuery, LoadQuery, ROWS_DEFAULT, ROWS_MAX, TopKey, TopLoad, TopNode,
    TopShard, TopWorkload,
};
use shardloom_protocol::load::{KeyReport, LoadRates, ShardReport, SummaryRequest, WorkloadReport};
use shardloom_sharding::ids::ShardId;

use crate::admin::load;
use crate::admin::node_ids::{format_node_id, format_node_ids};
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// Timeout for a node's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /v1/load`
pub async fn top(server: Arc<NodeServer>, request: AdminRequest<LoadQuery>) -> Result<TopLoad, Problem> {
    let view = server.cluster.view();
    let limit = check_query(&view, &request.query)?;
    let may_see_keys = request.may_see_keys();
    let selection = SummaryRequest {
        workload: request.query.workload,
        shard: request.query.shard.map(ShardId),
        shards_max: limit,
        keys_max: if may_see_keys { limit } else { 0 },
    };
    let load = load::collect(&server, &view, &selection, REPLY_TIMEOUT).await;
    let total = load.workloads.values().map(|(workload, _)| workload.rates).sum();

    let workloads =
        load.workloads.into_values().map(|(WorkloadReport { name, rates, state_bytes }, fullest)| {
            let (fullest_shard, fullest_shard_bytes) = (fullest.shard.0, fullest.bytes);
            (
                rates,
                TopWorkload {
                    name,
                    rates: to_api_rates(rates),
                    state_bytes,
                    fullest_shard,
                    fullest_shard_bytes,
                },
            )
        });
    let nodes = load
        .nodes
        .iter()
        .map(|(node, rates)| (*rates, TopNode { node: format_node_id(*node), rates: to_api_rates(*rates) }));
    let shard_row = |report: ShardReport| TopShard {
        shard: report.shard.0,
        owner: view.map.owner(report.shard).map(format_node_id),
        rates: to_api_rates(report.rates),
        state_bytes: report.state_bytes,
    };
    Ok(TopLoad {
        total: to_api_rates(total),
        workloads: busiest(workloads.collect(), limit),
        nodes: busiest(nodes.collect(), limit),
        shards: load.shards.into_iter().map(shard_row).collect(),
        keys: may_see_keys.then(|| load.keys.into_iter().map(key_row).collect()),
        missing_nodes: format_node_ids(load.missing_nodes),
    })
}

/// Validates the query, and returns the number of rows.
fn check_query(view: &View, query: &LoadQuery) -> Result<u32, Problem> {
    if let Some(name) = query.workload.as_ref().filter(|name| !view.workloads.contains_key(*name)) {
        return Err(Problem::unknown_workload(view, name));
    }
    if let Some(shard) = query.shard.filter(|shard| *shard >= view.shard_count()) {
        let last = view.shard_count().saturating_sub(1);
        return Err(Problem::new(Code::BadRequest, format!("no shard {shard}: the shards are 0 to {last}")));
    }
    match query.limit.unwrap_or(ROWS_DEFAULT) {
        limit @ 1..=ROWS_MAX => Ok(limit),
        limit => Err(Problem::new(Code::BadRequest, format!("invalid limit {limit}: use 1 to {ROWS_MAX}"))),
    }
}

fn busiest<T>(mut rows: Vec<(LoadRates, T)>, limit: u32) -> Vec<T> {
    rows.sort_by(|(a, _), (b, _)| b.cost().total_cmp(&a.cost()));
    rows.into_iter().take(limit as usize).map(|(_, row)| row).collect()
}

fn key_row(report: KeyReport) -> TopKey {
    let KeyReport { workload, key, is_truncated, shard, rates } = report;
    TopKey { workload, key, truncated: is_truncated, shard: shard.0, rates: to_api_rates(rates) }
}

fn to_api_rates(rates: LoadRates) -> CallRates {
    let LoadRates { reads_per_second, writes_per_second, cpu_ms_per_second } = rates;
    CallRates { reads_per_second, writes_per_second, cpu_ms_per_second }
}

/// `GET /v1/workloads/{name}/shard`
pub async fn key_shard(
    server: Arc<NodeServer>,
    request: AdminRequest<KeyShardQuery>,
) -> Result<KeyShard, Problem> {
    let (view, name, key) = (server.cluster.view(), request.parameter, request.query.key);
    let workload = view.workloads.get(&name).ok_or_else(|| Problem::unknown_workload(&view, &name))?;
    let shard = server.router.shard_for_key(&view, workload, &key).await?;
    Ok(KeyShard {
        shard: shard.0,
        shard_count: view.shard_count(),
        shard_function: workload.spec.shard_function.map(|digest| digest.to_string()),
        owner: view.map.owner(shard).map(format_node_id),
        workload: name,
        key,
    })
}
