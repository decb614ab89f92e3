//! Checks that the new shards and their nodes can hold a workload's copy.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use shardloom::guests;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::peer::rpc;
use shardloom_protocol::reshard::CopySummary;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;

use super::PEER_TIMEOUT;
use crate::server::NodeServer;

/// The disk space that a copied byte can take at once: in the write-ahead log, and in a table.
const DISK_BYTES_PER_BYTE: u64 = 2;

/// A workload that was already over its limit may stay so.
pub(super) fn check_quota(name: &str, spec: &WorkloadSpec, summary: &CopySummary) -> Result<(), Problem> {
    let limit = guests::limits(&spec.limits).state_bytes;
    let allowed = limit.max(summary.fullest_old_bytes);
    let Some((shard, size)) = summary.new_sizes.iter().find(|(_, size)| size.metered > allowed) else {
        return Ok(());
    };
    let detail = format!(
        "{name} would store {} bytes on shard {shard}, over its limit of {limit}: use more shards, or deploy it \
         with a higher --limit state_bytes",
        size.metered
    );
    Err(Problem::new(Code::Refused, detail))
}

pub(super) fn check_records(summary: &CopySummary) -> Result<(), Problem> {
    if summary.dropped_records == 0 {
        return Ok(());
    }
    let detail = format!(
        "{} idempotency record(s) do not fit on the new shards, so a retry of their calls would run again. If no \
         client will retry a past call, pass --drop-idempotency-records",
        summary.dropped_records
    );
    Err(Problem::new(Code::Refused, detail))
}

/// A full disk would reject the writes of other workloads too. A node that does not reply is not checked.
pub(super) async fn check_disks(server: &NodeServer, summary: &CopySummary) -> Result<(), Problem> {
    let (view, cluster) = (server.cluster.view(), &server.cluster);
    let mut needed: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (shard, size) in &summary.new_sizes {
        for replica in view.map.replicas(*shard).filter(|replica| view.is_live(replica.node)) {
            *needed.entry(replica.node).or_default() += size.total * DISK_BYTES_PER_BYTE;
        }
    }
    let check = |node: NodeId, bytes: u64| async move {
        let local = move || cluster.has_space_for(bytes);
        let replies = cluster
            .fan_out(vec![node], TrafficClass::Control, rpc::HasSpace(bytes), PEER_TIMEOUT, local)
            .await;
        if replies.into_iter().any(|(_, reply)| matches!(reply, Ok(false))) {
            let detail =
                format!("the copy needs {bytes} bytes on the disk of node {node}, which would then be full");
            return Err(Problem::new(Code::Refused, detail));
        }
        Ok(())
    };
    let checks = Vec::from_iter(needed.into_iter().map(|(node, bytes)| check(node, bytes)));
    try_join_all(checks).await.map(drop)
}
