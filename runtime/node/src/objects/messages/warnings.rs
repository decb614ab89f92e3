//! Message warnings for `status`: dead letters and undeliverable messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use shardloom_control::FormatLevel;
use shardloom_objects::messages::DEAD_LETTER;
use shardloom_protocol::messages::{BlockedMessages, MessageAlert};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::calls::follow_up::undelivered::MESSAGES_SINCE;
use crate::objects::timers::warnings::count_rows;
use crate::server::NodeServer;
use crate::view::View;

/// Time allowed for a node to respond before `status` continues without it.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time that messages may be stuck at their sender before this is reported. Longer than a shard's failover.
const STUCK_REPORT_AFTER_MS: u64 = 3_000;
/// The first format level at which nodes report stuck messages to each other.
const STUCK_REPORTS_SINCE: FormatLevel = FormatLevel(9);

/// Collects warnings from all live nodes.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<String> {
    if view.format_level < MESSAGES_SINCE {
        return Vec::new();
    }
    let (reports, held) = tokio::join!(
        join_all(view.live_nodes().map(|node| fetch_reports(server, view, node))),
        join_all(view.live_nodes().map(|node| fetch_stuck(server, view, node)))
    );
    let (mut dead_letters, mut missing) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for report in reports.into_iter().flatten() {
        if report.is_missing {
            missing.insert(report.workload.clone());
        }
        *dead_letters.entry(report.workload).or_default() += report.given_up;
    }
    let dead_letters = dead_letters.into_iter().filter(|(_, count)| *count > 0).map(|(workload, count)| {
        format!(
            "{count} message(s) for {workload} were dead-lettered after being rejected or failing ten \
             times: inspect, retry or delete them with `shardloom messages {workload} --dead-letters`"
        )
    });
    let missing = missing.iter().map(|workload| {
        format!("messages are queued for {workload}, which is not deployed: deploy it to deliver them")
    });
    let held: BTreeMap<_, _> =
        held.into_iter().flatten().map(|held| ((held.from, held.to), held.reason)).collect();
    let held = held.iter().map(|((from, to), reason)| {
        format!("messages from {from} cannot be delivered to {to}, and are queued at the sender: {reason}")
    });
    dead_letters.chain(missing).chain(held).collect()
}

async fn fetch_reports(server: &NodeServer, view: &View, node: NodeId) -> Vec<MessageAlert> {
    if node == view.this_node {
        return local_reports(server).await;
    }
    match request_peer(server, node, PeerRequest::MessageAlerts).await {
        Some(PeerReply::MessageAlerts(reports)) => reports,
        _ => Vec::new(),
    }
}

async fn fetch_stuck(server: &NodeServer, view: &View, node: NodeId) -> Vec<BlockedMessages> {
    if node == view.this_node {
        return local_stuck(server);
    }
    if view.format_level >= STUCK_REPORTS_SINCE
        && let Some(PeerReply::BlockedMessages(held)) =
            request_peer(server, node, PeerRequest::BlockedMessages).await
    {
        return held;
    }
    Vec::new()
}

async fn request_peer(server: &NodeServer, node: NodeId, request: PeerRequest) -> Option<PeerReply> {
    let deadline = Instant::now() + PEER_TIMEOUT;
    let reply = server.cluster.request(node, TrafficClass::Control, request.encode().ok()?, deadline).await;
    let reply = reply
        .inspect_err(|error| tracing::debug!(%node, %error, "failed to fetch message status from a peer"));
    PeerReply::decode(&reply.ok()?).ok()
}

/// Returns the messages that are stuck at their senders on this node, with one reason per pair of workloads.
pub fn local_stuck(server: &NodeServer) -> Vec<BlockedMessages> {
    let (view, undelivered) = (server.cluster.view(), &server.router.deliveries);
    let (channels, now) = (undelivered.channels(), undelivered.now());
    let mut reasons = BTreeMap::new();
    for (channel, hold) in
        channels.blocked().iter().filter(|(_, hold)| now >= hold.since + STUCK_REPORT_AFTER_MS)
    {
        if view.workloads.contains_key(&*channel.to)
            && view.map.owner(channel.from.shard) == Some(view.this_node)
        {
            reasons.insert((&*channel.from.workload, &*channel.to), &hold.reason);
        }
    }
    reasons
        .into_iter()
        .map(|((from, to), reason)| BlockedMessages {
            from: from.into(),
            to: to.into(),
            reason: reason.to_string(),
        })
        .collect()
}

/// Returns the reports for the shards that this node serves.
pub async fn local_reports(server: &NodeServer) -> Vec<MessageAlert> {
    let view = server.cluster.view();
    let dead_letters = count_rows(server, &server.router.deliveries.dead_letters, DEAD_LETTER);
    let missing: BTreeSet<String> =
        server.router.deliveries.channels().blocked().keys().map(|way| way.to.to_string()).collect();
    let missing = missing.into_iter().filter(|workload| !view.workloads.contains_key(workload));
    let missing = missing.map(|workload| MessageAlert { workload, given_up: 0, is_missing: true });
    let dead_letters = dead_letters.into_iter().map(|(workload, dead_letters)| MessageAlert {
        workload,
        given_up: dead_letters,
        is_missing: false,
    });
    dead_letters.chain(missing).collect()
}
