//! Tracks cluster time for timers.

use std::time::Duration;

use shardloom::view::View;
use shardloom_api::calendar::now_unix_ms;
use shardloom_api::nodes::NodeRole;
use shardloom_sharding::cluster_time::median;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::sleep;

use crate::server::NodeServer;

/// Interval between clock polls. Correct clocks do not drift noticeably in that time.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before polling again if too few voters responded.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Keeps cluster time up to date.
pub async fn run(server: &NodeServer) {
    loop {
        let view = server.cluster.view();
        let clock_offsets = server.clocks.measure_all(&server.cluster, &view).await;
        let time = cluster_time(&view, &clock_offsets, now_unix_ms(), server.router.time.now());
        if let Some(time) = time {
            server.router.time.set(time);
        }
        sleep(if time.is_some() { POLL_INTERVAL } else { RETRY_DELAY }).await;
    }
}

/// Computes cluster time from the voters' clocks.
fn cluster_time(
    view: &View,
    clock_offsets: &[(NodeId, i64)],
    local_time: u64,
    counted: Option<u64>,
) -> Option<u64> {
    let votes = |node: &NodeId| view.members.get(node).is_some_and(|member| member.role != NodeRole::Learner);
    let voters = view.members.keys().filter(|node| votes(node)).count();
    let readings = [(view.this_node, 0)].into_iter().chain(clock_offsets.iter().copied());
    let clocks = readings
        .filter(|(node, _)| votes(node))
        .map(|(_, clock_offsets)| local_time.saturating_add_signed(clock_offsets));
    median(AllRules, voters, &clocks.collect::<Vec<u64>>(), counted)
}
