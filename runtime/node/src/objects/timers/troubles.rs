//! What `status` says of timers: those of which runs were given up, and those that stand still.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use shardloom_objects::timers::{GIVEN_UP, due_until};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::timers::TimerTrouble;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Class;
use tokio::time::Instant;

use crate::calls::follow_up::places::Places;
use crate::cluster::time::TIMERS_SINCE;
use crate::server::NodeServer;
use crate::view::View;

/// How long a node may take to tell; `status` does without it then.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);
/// Rows that are counted at one place at most: beyond that, how many there are tells nobody more.
const COUNTED_MAX: usize = 1_000;

/// What all live nodes tell, in sentences.
pub async fn survey(server: &NodeServer, view: &View) -> Vec<String> {
    if view.formats < TIMERS_SINCE || view.workloads.is_empty() {
        return Vec::new();
    }
    let told = join_all(view.live_nodes().map(|node| ask(server, view, node))).await;
    let mut merged: BTreeMap<String, (u64, bool)> = BTreeMap::new();
    for TimerTrouble { workload, given_up, stands_still } in told.into_iter().flatten() {
        let (all_given_up, any_stands_still) = merged.entry(workload).or_default();
        *all_given_up += given_up;
        *any_stands_still |= stands_still;
    }
    merged
        .iter()
        .flat_map(|(workload, (given_up, stands_still))| words(workload, *given_up, *stands_still))
        .collect()
}

async fn ask(server: &NodeServer, view: &View, node: NodeId) -> Vec<TimerTrouble> {
    if node == view.this_node {
        return own(server).await;
    }
    let Ok(request) = PeerRequest::TimerTroubles.encode() else { return Vec::new() };
    let deadline = Instant::now() + ANSWER_WAIT_MAX;
    let reply = server.cluster.request(node, Class::Control, request, deadline).await;
    match reply.map(|bytes| PeerReply::decode(&bytes)) {
        Ok(Ok(PeerReply::TimerTroubles(troubles))) => troubles,
        other => {
            tracing::debug!(%node, ?other, "failed to fetch timer status from a peer");
            Vec::new()
        }
    }
}

/// What this node sees on the shards that it serves.
pub async fn own(server: &NodeServer) -> Vec<TimerTrouble> {
    let view = server.cluster.view();
    let state = |shard| server.cluster.state(shard, server.cluster.served(shard)?);
    let mut troubles: BTreeMap<String, TimerTrouble> = BTreeMap::new();
    let mut of = |workload: &str, change: &dyn Fn(&mut TimerTrouble)| {
        let none = TimerTrouble { workload: workload.to_owned(), given_up: 0, stands_still: false };
        change(troubles.entry(workload.to_owned()).or_insert(none));
    };
    for (workload, count) in count_rows(server, &server.router.agenda.given_up, GIVEN_UP) {
        of(&workload, &|trouble| trouble.given_up = count);
    }
    let until = due_until(server.router.time.now().unwrap_or(0));
    // A locked workload cannot be resumed until its operation ends.
    let can_resume =
        |name: &&String| view.workloads.contains_key(*name) && view.operations.check_unlocked(name).is_ok();
    for workload in view.paused.iter().filter(can_resume) {
        for shard in view.map.shards().filter(|shard| view.map.owner(*shard) == Some(view.this_node)) {
            let due = state(shard)
                .and_then(|state| state.scan(workload, &until.start, Some(&until.end), 1, 0).ok());
            if due.is_some_and(|due| !due.is_empty()) {
                of(workload, &|trouble| trouble.stands_still = true);
                break;
            }
            // Each look may be at the disk.
            tokio::task::yield_now().await;
        }
    }
    troubles.into_values().collect()
}

/// How many rows of a kind each deployed workload has at these places, as far as they are served.
pub fn count_rows(server: &NodeServer, places: &Places, kind: u8) -> BTreeMap<String, u64> {
    let mut counts = places.count(|place| {
        let state = server.cluster.state(place.shard, server.cluster.served(place.shard)?)?;
        Some(state.scan(&place.workload, &[kind], Some(&[kind + 1]), COUNTED_MAX, usize::MAX).ok()?.len())
    });
    let view = server.cluster.view();
    counts.retain(|workload, _| view.workloads.contains_key(workload));
    counts
}

fn words(workload: &str, given_up: u64, stands_still: bool) -> Vec<String> {
    let mut words = Vec::new();
    if given_up > 0 {
        words.push(format!(
            "{given_up} timer(s) of {workload} were dead-lettered after being rejected or failing \
             repeatedly: inspect, retry or delete them with `shardloom timers {workload} --dead-letters`"
        ));
    }
    if stands_still {
        words.push(format!(
            "timers or messages of {workload} are due, but it is paused: run `shardloom resume {workload}`"
        ));
    }
    words
}
