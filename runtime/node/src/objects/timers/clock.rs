//! Has this node know what time it is for timers.

use std::time::Duration;

use shardloom_api::calendar::now_unix_ms;
use shardloom_api::nodes::NodeRole;
use shardloom_sharding::cluster_time::agreed;
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::sleep;

use crate::cluster::time::TIMERS_SINCE;
use crate::server::NodeServer;
use crate::view::View;

/// How often this node asks what time it is for timers: clocks that are right stay so for longer.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// How soon it asks again if too few have told.
const ASKED_AGAIN: Duration = Duration::from_millis(100);

/// Keeps the time by which timers are due, once the cluster may have any.
pub async fn follow(server: &NodeServer) {
    let mut changed = server.cluster.changed();
    loop {
        let view = server.cluster.view();
        if view.formats < TIMERS_SINCE {
            if changed.changed().await.is_err() {
                return;
            }
            continue;
        }
        let ahead = server.clocks.ask_all(&server.cluster, &view).await;
        let time = time(&view, &ahead, now_unix_ms(), server.router.time.now());
        if let Some(time) = time {
            server.router.time.set(time);
        }
        sleep(if time.is_some() { ASKED_EVERY } else { ASKED_AGAIN }).await;
    }
}

/// The cluster's time, by what the clocks of those members show that vote.
fn time(view: &View, ahead: &[(NodeId, i64)], own: u64, counted: Option<u64>) -> Option<u64> {
    let votes = |node: &NodeId| view.members.get(node).is_some_and(|member| member.role != NodeRole::Learner);
    let voters = view.members.keys().filter(|node| votes(node)).count();
    let told = [(view.this_node, 0)].into_iter().chain(ahead.iter().copied());
    let clocks = told.filter(|(node, _)| votes(node)).map(|(_, ahead)| own.saturating_add_signed(ahead));
    agreed(AllRules, voters, &clocks.collect::<Vec<u64>>(), counted)
}
