//! Warnings about failing shard functions, collected from all live nodes for `status`.

use std::collections::BTreeMap;
use std::time::Duration;

use shardloom::cluster::peers::skip_failures;
use shardloom::view::View;
use shardloom::view::remedies::sanitize;
use shardloom_protocol::peer::{FunctionAlarm, rpc};
use shardloom_protocol::workload::StateScope;
use shardloom_transport::TrafficClass;

use crate::server::NodeServer;

/// Timeout for a node's reply. `status` omits nodes that do not reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Collects shard function warnings from all live nodes.
pub async fn collect_warnings(server: &NodeServer, view: &View, may_see_keys: bool) -> Vec<String> {
    if view
        .workloads
        .values()
        .all(|workload| workload.spec.shard_function.is_none() && !workload.spec.pools.may_use_any_pool())
    {
        return Vec::new();
    }
    let (nodes, local) =
        (view.live_nodes().collect(), || async { server.router.failed_functions.alarms(view) });
    let replies =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::FunctionAlarms, REPLY_TIMEOUT, local).await;
    let replies = skip_failures(replies, "failed to get shard function errors from node");
    let mut alarms_by_workload: BTreeMap<String, FunctionAlarm> = BTreeMap::new();
    for alarm in replies.into_iter().flatten() {
        match alarms_by_workload.get_mut(&alarm.workload) {
            None => drop(alarms_by_workload.insert(alarm.workload.clone(), alarm)),
            Some(existing) => {
                let calls = existing.calls.saturating_add(alarm.calls);
                if alarm.seconds_ago < existing.seconds_ago {
                    *existing = alarm;
                }
                existing.calls = calls;
            }
        }
    }
    alarms_by_workload.into_values().map(|alarm| format_warning(&alarm, view, may_see_keys)).collect()
}

fn format_warning(alarm: &FunctionAlarm, view: &View, may_see_keys: bool) -> String {
    let FunctionAlarm { workload, calls, key, reason, seconds_ago } = alarm;
    let key = if may_see_keys { format!(" for key {:?}", sanitize(key)) } else { String::new() };
    let remedy = match view.workloads.get(workload).map(|workload| workload.spec.state_scope) {
        Some(StateScope::Object) => "Deploy a fix that keeps the other keys on their shards".to_owned(),
        _ => format!("If {workload} has state, deploy the fix under another workload name"),
    };
    let has_pool_rule =
        view.workloads.get(workload).is_some_and(|workload| workload.spec.pools.may_use_any_pool());
    let subject = if has_pool_rule { "choice of a pool or a shard for" } else { "shard function of" };
    format!(
        "the {subject} {workload} failed for {calls} recent call(s), most recently {seconds_ago} s \
         ago{key}: {}. These calls return shard-function-failed; other keys are unaffected. Fix the function \
         or avoid these keys. {remedy}",
        sanitize(reason)
    )
}
