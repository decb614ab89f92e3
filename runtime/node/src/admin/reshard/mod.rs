//! Gives a running workload another layout. The node that receives the request coordinates the
//! [steps](shardloom_control::operations::ReshardStep), and the shards' owners do the work.
//!
//! | step | each shard's owner | file |
//! |---|---|---|
//! | measure | finds keys without a shard, and what does not fit, before anything pauses | `copy`, `capacity` |
//! | drain | confirms that no call is running, and no message is in flight | `drain` |
//! | copy | sends its rows directly to their new owners | `copy`, `store` |
//! | spread | copies the idempotency records whose key is unknown to several shards | `spread` |
//! | merge | adds the rows that a new shard's objects share | `store` |

mod capacity;
mod copy;
mod drain;
mod owners;
mod sender;
mod spread;
mod store;

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use shardloom_api::pools::{PoolMove, ReshardReport};
use shardloom_control::ControlCommand;
use shardloom_control::admin_operations::ReshardPhase;
use shardloom_control::level::POOLS;
use shardloom_control::operations::{AdminStep, ReshardStep as ControlStep, check_reshard};
use shardloom_protocol::call::Executed;
use shardloom_protocol::layout::Layout;
use shardloom_protocol::peer::rpc;
use shardloom_protocol::reshard::{CopySummary, ReshardReply, ReshardRequest, ReshardStep};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout};

use self::owners::Owners;
use shardloom::access::{AuthorizedAction, ClusterAction, Identity, check_access};
use shardloom::cluster::peers::skip_failures;
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};

use super::deploy;
use super::state::deletion;
use crate::objects::{flush, messages};
use crate::server::NodeServer;

/// The interval at which the coordinator shows that it is alive.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a step after which the leader ends a reshard. It covers an election, and is below the
/// default timeout of the calls that wait.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// The time for which a step waits while no shard makes progress. It covers an election and a failover.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for which the command waits for the old rows to be removed. The owners remove the rest later.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of the copies of the idempotency records whose key is unknown: about two million copies,
/// which take a few seconds of the pause.
const SPREAD_BYTES_MAX: u64 = 128 << 20;
/// The rate and the fixed cost from which a dry run estimates the pause.
const ESTIMATED_BYTES_PER_MS: u64 = 20_000;
const ESTIMATED_FIXED_MS: u64 = 300;

/// The number of old shards that an owner copies at a time. Each has a buffer of a few MiB.
const CONCURRENT_COPIES: usize = 4;
/// The number of new shards that an owner writes at a time, so that their commits share disk syncs.
const CONCURRENT_WRITES: usize = 128;
/// The time that an owner waits to apply the entry that began a phase.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to reshard a workload.
#[derive(Debug)]
pub struct ReshardOrder {
    pub layout: Layout,
    pub is_dry_run: bool,
    /// Whether idempotency records that do not fit are dropped. Otherwise they abort the reshard.
    pub may_drop_records: bool,
    /// The time for which running calls and messages may delay the copy.
    pub drain_timeout: Duration,
}

/// Moves a workload's state to a new layout. On error the old layout continues, unless `executed` is
/// `unknown`.
pub async fn reshard(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &Workload,
    order: ReshardOrder,
) -> Result<ReshardReport, Problem> {
    let (view, name) = (server.cluster.view(), &workload.name);
    let mut spec = workload.spec.clone();
    spec.set_layout(&order.layout);
    let labels = view.required_labels.get(name).cloned().unwrap_or_default();
    authorization.check_deploy_options(Some((&workload.spec, &labels)), (&spec, &labels))?;
    check_request(&view, workload, &spec)?;
    let report = ReshardReport {
        layout: order.layout.clone(),
        from_shards: workload.spec.pools.shards(&view.pools).len() as u32,
        to_shards: spec.pools.shards(&view.pools).len() as u32,
        unchanged: spec == workload.spec,
        ..ReshardReport::default()
    };
    if report.unchanged {
        return Ok(report);
    }
    deploy::validate_everywhere(server, name, &spec).await?;
    let coordinator = Coordinator {
        server,
        authorization,
        workload,
        spec: &spec,
        may_drop_records: order.may_drop_records,
    };
    let expected = coordinator.measure().await.map_err(unchanged)?;
    let report = ReshardReport { objects: expected.objects, bytes: expected.bytes, ..report };
    if order.is_dry_run {
        let pause_ms = ESTIMATED_FIXED_MS + expected.bytes / ESTIMATED_BYTES_PER_MS;
        return Ok(with_summary(ReshardReport { pause_ms, ..report }, &expected));
    }
    let begin =
        ControlStep::Begin { name: name.clone(), activation: workload.activation, layout: order.layout };
    let started = Instant::now();
    let id = flush::before(server, Some(name.clone()), coordinator.write(begin)).await?;
    let result = tokio::select! {
        result = coordinator.copy_and_switch(id, order.drain_timeout) => result,
        problem = coordinator.renew(id) => Err(problem),
    };
    let end = coordinator.end(id, result.is_err()).await?;
    let pause_ms = started.elapsed().as_millis() as u64;
    let has_switched = server.cluster.view().erasures.generation(name) > id;
    if let Ok(Err(problem)) = timeout(CLEANUP_TIMEOUT, deletion::remove(server, name, end)).await {
        tracing::warn!(
            workload = name,
            detail = problem.detail,
            "failed to remove the rows that a reshard left"
        );
    }
    match result {
        Err(problem) if !has_switched => Err(unchanged(problem)),
        result => Ok(with_summary(ReshardReport { pause_ms, ..report }, &result.unwrap_or(expected))),
    }
}

fn with_summary(report: ReshardReport, summary: &CopySummary) -> ReshardReport {
    let CopySummary { objects, bytes, moved_objects, moved_bytes, dropped_records, .. } = *summary;
    let moves = summary.pool_moves.clone().into_iter();
    let pool_moves = moves.map(|([from, to], objects)| PoolMove { from, to, objects }).collect();
    ReshardReport { objects, bytes, moved_objects, moved_bytes, pool_moves, dropped_records, ..report }
}

fn unchanged(problem: Problem) -> Problem {
    let detail = format!("{}. The workload continues with its old layout", problem.detail);
    Problem { detail, ..problem }.executed(Executed::No)
}

fn check_request(view: &View, workload: &Workload, spec: &WorkloadSpec) -> Result<(), Problem> {
    let (name, refuse) = (&workload.name, |detail: String| Problem::new(Code::Refused, detail));
    if view.format_level < POOLS {
        return Err(refuse(format!("a reshard requires format {POOLS}: upgrade all nodes first")));
    }
    check_reshard(name, spec.placement(), workload.canary.is_some()).map_err(refuse)?;
    spec.placement().check_pools(name, &view.pools).map_err(refuse)?;
    let labels = view.required_labels.get(name).cloned().unwrap_or_default();
    deploy::labels::check_satisfiable(view, name, &spec.pools, &labels)?;
    deploy::labels::check_in_pools(view, spec.pools.shards(&view.pools))?;
    if let Some(shard) =
        view.map.shards().find(|shard| view.map.owner(*shard).is_none() || view.is_down(*shard))
    {
        let detail = format!(
            "shard {shard} of pool {} is unavailable, and a reshard must check every shard for messages to {name}",
            view.pool_name(shard)
        );
        return Err(Problem::new(Code::ShardUnavailable, detail).executed(Executed::No));
    }
    view.operations.check_unlocked(name).map_err(|error| refuse(error.to_string()))
}

struct Coordinator<'a> {
    server: &'a NodeServer,
    authorization: &'a AuthorizedAction,
    workload: &'a Workload,
    /// The current version under the new layout.
    spec: &'a WorkloadSpec,
    may_drop_records: bool,
}

impl Coordinator<'_> {
    async fn write(&self, step: ControlStep) -> Result<u64, Problem> {
        let command = ControlCommand::Reshard(Box::new(step));
        Ok(self.server.cluster.write(self.authorization, command).await?.index)
    }

    /// Writes a step that can be repeated, until it has an outcome or a new leader is overdue.
    async fn write_with_retries(&self, step: ControlStep) -> Result<u64, Problem> {
        let deadline = Instant::now() + STALL_TIMEOUT;
        loop {
            match self.write(step.clone()).await {
                Err(problem) if problem.code != Code::Refused && Instant::now() < deadline => {
                    sleep(RENEW_INTERVAL / 10).await;
                }
                result => return result,
            }
        }
    }

    fn owners(&self, index: u64) -> Owners<'_> {
        Owners { server: self.server, workload: &self.workload.name, index }
    }

    /// Runs the checks that need the rows, while calls continue.
    async fn measure(&self) -> Result<CopySummary, Problem> {
        let (view, name) = (self.server.cluster.view(), &self.workload.name);
        let local = || async { messages::warnings::local_blocked(self.server) };
        let (nodes, class) = (view.live_nodes().collect(), TrafficClass::Control);
        let replies =
            self.server.cluster.fan_out(nodes, class, rpc::BlockedMessages, PEER_TIMEOUT, local).await;
        let mut blocked =
            skip_failures(replies, "failed to get blocked messages from node").into_iter().flatten();
        if let Some(stuck) = blocked.find(|stuck| stuck.from == *name || stuck.to == *name) {
            let detail = format!("messages from {} to {} are stuck: {}", stuck.from, stuck.to, stuck.reason);
            return Err(Problem::new(Code::Refused, detail));
        }
        let step = ReshardStep::Measure(Box::new(self.spec.layout().to_layout()));
        let shards = self.workload.spec.pools.shards(&view.pools);
        let summary = self.owners(view.applied).run(&step, shards, STALL_TIMEOUT).await?;
        self.check_capacity(&summary)?;
        capacity::check_disks(self.server, &summary).await?;
        Ok(summary)
    }

    fn check_capacity(&self, summary: &CopySummary) -> Result<(), Problem> {
        capacity::check_quota(&self.workload.name, self.spec, summary)?;
        if self.may_drop_records { Ok(()) } else { capacity::check_records(summary) }
    }

    async fn copy_and_switch(&self, id: u64, drain_timeout: Duration) -> Result<CopySummary, Problem> {
        let view = self.server.cluster.view();
        // A sender can be on any shard.
        let owners = self.owners(id);
        owners.run(&ReshardStep::Drain, view.map.shards().collect(), drain_timeout).await?;
        let owners = self.owners(self.write_with_retries(ControlStep::Seal(id)).await?);
        // A pool function can select a pool that was created in the meantime.
        let pools = self.server.cluster.view().pools.clone();
        let old_shards = self.workload.spec.pools.shards(&pools);
        let mut summary = owners.run(&ReshardStep::Copy, old_shards, STALL_TIMEOUT).await?;
        summary.merge(self.spread(owners, Vec::from_iter(summary.gathering_shards.iter().copied())).await?);
        self.check_capacity(&summary)?;
        let new_shards = self.spec.pools.shards(&self.server.cluster.view().pools);
        summary.merge(owners.run(&ReshardStep::Merge(summary.counters), new_shards, STALL_TIMEOUT).await?);
        self.check_capacity(&summary)?;
        let switch = self.write_with_retries(ControlStep::Switch(id)).await?;
        self.server.cluster.await_applied(switch).await;
        Ok(summary)
    }

    /// Spreads all gathered records, or none if they exceed their limit.
    async fn spread(&self, owners: Owners<'_>, shards: Vec<ShardId>) -> Result<CopySummary, Problem> {
        let expected =
            owners.run(&ReshardStep::Spread { is_dry_run: true }, shards.clone(), STALL_TIMEOUT).await?;
        if expected.bytes > SPREAD_BYTES_MAX {
            return Ok(CopySummary { dropped_records: expected.spread_records, ..CopySummary::default() });
        }
        owners.run(&ReshardStep::Spread { is_dry_run: false }, shards, STALL_TIMEOUT).await
    }

    /// Returns only if the reshard has been ended by an operator or the leader.
    async fn renew(&self, id: u64) -> Problem {
        loop {
            sleep(RENEW_INTERVAL).await;
            match self.write(ControlStep::Renew(id)).await {
                Err(problem) if problem.code == Code::Refused => return problem,
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Ends the pause, and returns the index of that entry.
    async fn end(&self, id: u64, has_failed: bool) -> Result<u64, Problem> {
        let unknown = |problem: Problem| {
            let detail = format!(
                "{}. The leader ends the pause, with either the old or the new layout: run the command again",
                problem.detail
            );
            Problem { detail, ..problem }.executed(Executed::Unknown)
        };
        if has_failed {
            // A switch whose reply was lost may still take effect, and all nodes must know it before the end.
            // The abort fails in that case.
            let abort = AdminStep::Abort { operation: id };
            match self.server.cluster.write(self.authorization, abort.into()).await {
                Ok(entry) => return Ok(entry.index),
                Err(error) if self.server.cluster.view().operations.end_reason(id).is_none() => {
                    return Err(unknown(error.into()));
                }
                Err(_) => {}
            }
        }
        self.write_with_retries(ControlStep::End(id)).await.map_err(unknown)
    }
}

/// Runs a step on this node's shards. The future is boxed, because a copy sends further steps.
pub fn serve(server: &NodeServer, request: ReshardRequest) -> BoxFuture<'_, ReshardReply> {
    Box::pin(async move {
        let ReshardRequest { workload, index, shards, step } = request;
        let has_applied = |view: &View| view.applied >= index;
        if !has_applied(&*server.cluster.view_when(has_applied, Instant::now() + APPLY_TIMEOUT).await) {
            return Vec::new();
        }
        let (owners, step) = (Owners { server, workload: &workload, index }, &step);
        let run = |(position, shard): (usize, ShardId)| async move {
            let done = |()| CopySummary::default();
            let result = match step {
                ReshardStep::Measure(layout) => copy::measure(owners, shard, layout).await,
                ReshardStep::Drain => drain::confirm(owners, shard).await.map(done),
                ReshardStep::Copy => copy::copy(owners, shard).await,
                ReshardStep::Store(rows) => {
                    store::store(owners, shard, rows.get(position).cloned().unwrap_or_default())
                        .await
                        .map(done)
                }
                ReshardStep::Spread { is_dry_run } => spread::spread(owners, shard, *is_dry_run).await,
                ReshardStep::Merge(counters) => store::merge(owners, shard, *counters).await,
            };
            (shard, result)
        };
        let concurrency = match step {
            ReshardStep::Measure(_) | ReshardStep::Copy | ReshardStep::Spread { .. } => CONCURRENT_COPIES,
            ReshardStep::Drain | ReshardStep::Store(_) | ReshardStep::Merge(_) => CONCURRENT_WRITES,
        };
        stream::iter(shards.into_iter().enumerate()).map(run).buffer_unordered(concurrency).collect().await
    })
}

/// While this node leads, ends a reshard whose coordinator has stopped.
pub(crate) async fn end_abandoned(server: &NodeServer) {
    loop {
        server.cluster.wait_for(|view| view.reshard.is_some()).await;
        let Some(seen) = server.cluster.view().reshard.clone() else { continue };
        let has_changed = |view: &View| view.reshard.as_ref() != Some(&seen);
        let view = server.cluster.view_when(has_changed, Instant::now() + ABANDONED_AFTER).await;
        if has_changed(&view) || view.leader != Some(view.this_node) {
            continue;
        }
        let Ok(authorization) =
            check_access(&Identity::Node(view.this_node), ClusterAction::ExpireOperation, &view.access)
        else {
            continue;
        };
        let command = if seen.phase == ReshardPhase::Switched {
            server.cluster.await_applied(seen.renewed).await;
            ControlCommand::Reshard(Box::new(ControlStep::End(seen.id)))
        } else {
            AdminStep::Abort { operation: seen.id }.into()
        };
        let result = server.cluster.write(&authorization, command).await;
        tracing::warn!(
            operation = seen.id,
            workload = seen.name,
            ?result,
            "ending a reshard whose coordinator has stopped"
        );
    }
}
