//! `/v1/pools` and `/v1/workloads/{name}/reshard`: list and change pools, and move workloads between them.

use std::sync::Arc;
use std::time::Duration;

use shardloom::calls::lookup::lookup_workload;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::nodes::NodeState;
use shardloom_api::pools::{Pool, PoolChange, ReshardReport, ReshardRequest};
use shardloom_control::ControlCommand;
use shardloom_control::operations::SetPool;
use shardloom_protocol::layout::{Layout, PoolLayout, unknown_pool};
use shardloom_sharding::pools;
use tokio::time::Instant;

use crate::admin::reshard::{self, ReshardOrder};
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

/// The time that a change waits for the owners of new shards, which usually take a fraction of a second.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default for a reshard's wait. It leaves the copy half of a call's default timeout.
const DRAIN_MS_DEFAULT: u32 = 5_000;

/// `GET /v1/pools`
pub async fn list(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<Pool>, Problem> {
    Ok(rows(&server.cluster.view()))
}

pub fn rows(view: &View) -> Vec<Pool> {
    view.pools.iter().map(|(name, pool)| row(view, name, pool)).collect()
}

fn row(view: &View, name: &str, pool: &pools::Pool) -> Pool {
    let active = view
        .members
        .iter()
        .filter(|(_, member)| !matches!(member.state, NodeState::Pending | NodeState::Draining));
    let users = view
        .workloads
        .values()
        .filter(|workload| !workload.spec.is_gateway() && workload.spec.pools.may_use(name));
    Pool {
        name: name.to_owned(),
        shard_count: pool.shard_count(),
        ranges: pool.ranges().iter().map(|range| [range.start, range.end - 1]).collect(),
        labels: pool.labels.clone(),
        replicas: pool.replicas.map_or(view.replicas, u32::from),
        default_replicas: pool.replicas.is_none(),
        nodes: active
            .filter(|(_, member)| pool.admits(&member.labels))
            .map(|(node, _)| node.to_string())
            .collect(),
        shards_owned: view.owned_count(pool),
        workloads: users
            .map(|workload| (workload.name.clone(), workload.spec.pools.shard_count(name, pool)))
            .collect(),
    }
}

/// `PUT /v1/pools/{name}`
pub async fn create(server: Arc<NodeServer>, request: AdminRequest<(), PoolChange>) -> Result<Pool, Problem> {
    change(&server, request, true).await
}

/// `POST /v1/pools/{name}`
pub async fn set(server: Arc<NodeServer>, request: AdminRequest<(), PoolChange>) -> Result<Pool, Problem> {
    change(&server, request, false).await
}

async fn change(
    server: &NodeServer,
    request: AdminRequest<(), PoolChange>,
    is_new: bool,
) -> Result<Pool, Problem> {
    let (name, PoolChange { shard_count, labels, replicas }) = (&request.parameter, request.body);
    let command =
        ControlCommand::SetPool(SetPool { name: name.clone(), is_new, shard_count, labels, replicas });
    server.cluster.write_and_await_all_nodes(&request.authorization, command).await?;
    let is_placed = |view: &View| {
        view.pools.get(name).is_some_and(|pool| pool.shards().all(|shard| view.map.owner(shard).is_some()))
    };
    let view = server.cluster.view_when(is_placed, Instant::now() + PLACEMENT_TIMEOUT).await;
    let pool = view.pools.get(name).ok_or_else(|| Problem::new(Code::NotFound, unknown_pool(name)))?;
    Ok(row(&view, name, pool))
}

/// `POST /v1/workloads/{name}/reshard`
pub async fn reshard(
    server: Arc<NodeServer>,
    request: AdminRequest<(), ReshardRequest>,
) -> Result<ReshardReport, Problem> {
    server.run_to_completion(run_reshard(Arc::clone(&server), request)).await
}

async fn run_reshard(
    server: Arc<NodeServer>,
    request: AdminRequest<(), ReshardRequest>,
) -> Result<ReshardReport, Problem> {
    let (name, body) = (&request.parameter, request.body);
    let _lock = server.workload_locks.acquire(WorkloadChange::Deploy, name).await?;
    let view = server.cluster.view();
    let workload = lookup_workload(&view, name)?;
    let current = workload.spec.layout();
    let rule = body.pools.unwrap_or_else(|| current.pools.clone());
    let layout = Layout {
        shard_function: body
            .shard_function
            .or(current.shard_function.filter(|_| !body.built_in_shard_function)),
        pools: PoolLayout { jurisdictions: workload.spec.has_durable_objects(), ..rule }
            .with_all_shards(&view.pools),
    };
    let drain_timeout = Duration::from_millis(body.wait_ms.unwrap_or(DRAIN_MS_DEFAULT).into());
    let order = ReshardOrder {
        layout,
        is_dry_run: body.dry_run,
        may_drop_records: body.drop_idempotency_records,
        drain_timeout,
    };
    Box::pin(reshard::reshard(&server, &request.authorization, &workload, order)).await
}
