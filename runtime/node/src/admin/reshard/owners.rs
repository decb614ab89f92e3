//! Sends a step of a reshard to the owners of shards, and collects the results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_cluster::mutation::Mutation;
use shardloom_protocol::peer::{TransferError, rpc};
use shardloom_protocol::reshard::{CopySummary, ReshardReply, ReshardRequest, ReshardStep};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use super::serve;
use crate::admin::state::usage::format_shards;
use crate::server::NodeServer;

/// Maximum number of shards per request, which keeps the reply small, and limits the work that is lost with
/// an owner.
const REQUEST_SHARDS_MAX: usize = 256;
/// The limit for one request. A dead owner is noticed much sooner, by its lease.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The delay before asking again. Calls wait meanwhile, so it is short.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The owners of all shards, in one phase of a workload's reshard.
#[derive(Clone, Copy)]
pub(super) struct Owners<'a> {
    pub(super) server: &'a NodeServer,
    pub(super) workload: &'a str,
    /// The entry that began the phase.
    pub(super) index: u64,
}

impl Owners<'_> {
    /// Runs a step on every shard, and again on the next owner of a shard that fails. Fails if an owner
    /// refuses, or no shard completes for `stall_timeout`.
    pub(super) async fn run(
        self,
        step: &ReshardStep,
        shards: Vec<ShardId>,
        stall_timeout: Duration,
    ) -> Result<CopySummary, Problem> {
        let (mut remaining, mut total) = (BTreeSet::from_iter(shards), CopySummary::default());
        let mut progress_at = Instant::now();
        loop {
            let by_owner = group_by_owner(&self.server.cluster.view(), remaining.iter().copied());
            let requests = by_owner.into_iter().map(|(owner, mut shards)| {
                shards.truncate(REQUEST_SHARDS_MAX);
                self.request(owner, shards, step.clone())
            });
            let (remaining_before, mut cause) = (remaining.len(), "no owner serves them".to_owned());
            for (shard, result) in join_all(requests).await.into_iter().flatten() {
                match result {
                    Ok(summary) if remaining.remove(&shard) => total.merge(summary),
                    Err(TransferError::Refused(reason)) => return Err(Problem::new(Code::Refused, reason)),
                    Err(TransferError::Failed(reason)) => cause = reason,
                    Ok(_) | Err(TransferError::NotServed | TransferError::Busy) => {}
                }
            }
            if remaining.is_empty() || (*step == ReshardStep::Copy && Mutation::ReshardRetry.is_active()) {
                return Ok(total);
            }
            // Calls are waiting during a drain, so its limit is on the whole time.
            if remaining.len() < remaining_before && *step != ReshardStep::Drain {
                progress_at = Instant::now();
            } else if progress_at.elapsed() < stall_timeout {
                sleep(RETRY_DELAY).await;
            } else {
                let shards = format_shards(&Vec::from_iter(remaining));
                return Err(Problem::new(
                    Code::NotConfirmed,
                    format!("gave up waiting for {shards}: {cause}"),
                ));
            }
        }
    }

    /// Returns no results if the owner does not reply.
    pub(super) async fn request(
        self,
        owner: NodeId,
        shards: Vec<ShardId>,
        step: ReshardStep,
    ) -> ReshardReply {
        let (server, deadline) = (self.server, Instant::now() + REQUEST_TIMEOUT);
        let request = ReshardRequest { workload: self.workload.to_owned(), index: self.index, shards, step };
        if owner == server.cluster.view().this_node {
            return serve(server, request).await;
        }
        tokio::select! {
            reply = server.rpc_with_relay(owner, TrafficClass::Bulk, rpc::Reshard(Box::new(request)), deadline) => {
                reply.inspect_err(|error| tracing::debug!(%owner, %error, "failed to send a reshard step")).unwrap_or_default()
            }
            () = server.cluster.wait_for(|view| !view.is_live(owner)) => Vec::new(),
        }
    }
}

/// Omits the shards that have no live owner.
pub(super) fn group_by_owner(
    view: &View,
    shards: impl Iterator<Item = ShardId>,
) -> BTreeMap<NodeId, Vec<ShardId>> {
    let mut by_owner: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
    for shard in shards {
        if let Some(owner) = view.map.owner(shard).filter(|owner| view.is_live(*owner)) {
            by_owner.entry(owner).or_default().push(shard);
        }
    }
    by_owner
}
