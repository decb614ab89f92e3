//! Warnings about failing shard functions, collected from all live nodes for `status`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use shardloom_protocol::peer::{FunctionAlarm, PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;
use crate::view::View;
use crate::view::remedies::sanitize;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_WAIT_MAX: Duration = Duration::from_millis(500);

/// Collects shard function warnings from all live nodes.
pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    if view.workloads.values().all(|workload| workload.spec.shard_function.is_none()) {
        return Vec::new();
    }
    let replies = join_all(view.live_nodes().map(|node| fetch(server, view, node))).await;
    let mut merged: BTreeMap<String, FunctionAlarm> = BTreeMap::new();
    for alarm in replies.into_iter().flatten() {
        match merged.get_mut(&alarm.workload) {
            None => drop(merged.insert(alarm.workload.clone(), alarm)),
            Some(known) => {
                let calls = known.calls.saturating_add(alarm.calls);
                if alarm.seconds_ago < known.seconds_ago {
                    *known = alarm;
                }
                known.calls = calls;
            }
        }
    }
    merged.into_values().map(|alarm| format_warning(&alarm)).collect()
}

async fn fetch(server: &NodeServer, view: &View, node: NodeId) -> Vec<FunctionAlarm> {
    if node == view.this_node {
        return server.router.failed_functions.alarms(view);
    }
    let Ok(request) = PeerRequest::FunctionAlarms.encode() else { return Vec::new() };
    let deadline = Instant::now() + REPLY_WAIT_MAX;
    let reply = server.cluster.request(node, TrafficClass::Control, request, deadline).await;
    match reply.map(|bytes| PeerReply::decode(&bytes)) {
        Ok(Ok(PeerReply::FunctionAlarms(alarms))) => alarms,
        other => {
            tracing::debug!(%node, ?other, "failed to get shard function errors from node");
            Vec::new()
        }
    }
}

fn format_warning(alarm: &FunctionAlarm) -> String {
    let FunctionAlarm { workload, calls, key, reason, seconds_ago } = alarm;
    let (key, reason) = (sanitize(key), sanitize(reason));
    format!(
        "the shard function of {workload} failed for {calls} recent call(s), most recently {seconds_ago} s \
         ago for key {key:?}: {reason}. These calls return shard-function-failed; other keys are \
         unaffected. Fix the function or avoid these keys. If {workload} has state, deploy the fix under \
         another workload name"
    )
}
