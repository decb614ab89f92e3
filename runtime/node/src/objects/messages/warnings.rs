//! Message warnings for `status`: dead letters and undeliverable messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use shardloom::cluster::peers::skip_failures;
use shardloom::view::View;
use shardloom_objects::messages::DEAD_LETTER;
use shardloom_protocol::messages::{BlockedMessages, MessageAlert};
use shardloom_protocol::peer::rpc;
use shardloom_transport::TrafficClass;

use crate::objects::timers::warnings::count_rows;
use crate::server::NodeServer;

/// Time allowed for a node to respond before `status` continues without it.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time that messages may be stuck at their sender before this is reported. Longer than a shard's failover.
const STUCK_REPORT_AFTER_MS: u64 = 3_000;

/// Collects warnings from all live nodes.
pub async fn collect(server: &NodeServer, view: &View) -> Vec<String> {
    let (nodes, local) = (view.live_nodes().collect(), || local_alerts(server));
    let alerts =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::MessageAlerts, PEER_TIMEOUT, local);
    let (nodes, local) = (view.live_nodes().collect(), || async { local_blocked(server) });
    let blocked_channels =
        server.cluster.fan_out(nodes, TrafficClass::Control, rpc::BlockedMessages, PEER_TIMEOUT, local);
    let (alerts, blocked_channels) = tokio::join!(alerts, blocked_channels);
    let failure = "failed to fetch message status from a peer";
    let (alerts, blocked_channels) =
        (skip_failures(alerts, failure), skip_failures(blocked_channels, failure));
    let (mut dead_letters, mut missing_workloads) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for alert in alerts.into_iter().flatten() {
        if alert.is_missing {
            missing_workloads.insert(alert.workload.clone());
        }
        *dead_letters.entry(alert.workload).or_default() += alert.given_up;
    }
    let dead_letters = dead_letters.into_iter().filter(|(_, count)| *count > 0).map(|(workload, count)| {
        format!(
            "{count} message(s) for {workload} were dead-lettered after being rejected or failing ten \
             times: inspect, retry or delete them with `shardloom messages {workload} --dead-letters`"
        )
    });
    let missing_workloads = missing_workloads.iter().map(|workload| {
        format!("messages are queued for {workload}, which is not deployed: deploy it to deliver them")
    });
    let blocked_channels: BTreeMap<_, _> = blocked_channels
        .into_iter()
        .flatten()
        .map(|blocked_channels| ((blocked_channels.from, blocked_channels.to), blocked_channels.reason))
        .collect();
    let blocked_channels = blocked_channels.iter().map(|((from, to), reason)| {
        format!("messages from {from} cannot be delivered to {to}, and are queued at the sender: {reason}")
    });
    dead_letters.chain(missing_workloads).chain(blocked_channels).collect()
}

/// Returns the messages that are stuck at their senders on this node, with one reason per pair of workloads.
pub fn local_blocked(server: &NodeServer) -> Vec<BlockedMessages> {
    let (view, deliveries) = (server.cluster.view(), &server.router.follow_up.deliveries);
    let (channels, now) = (deliveries.channels(), deliveries.now());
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

/// Returns the message alerts of the shards that this node serves.
pub async fn local_alerts(server: &NodeServer) -> Vec<MessageAlert> {
    let view = server.cluster.view();
    let dead_letters = count_rows(server, &server.router.follow_up.deliveries.dead_letters, DEAD_LETTER);
    let missing_workloads: BTreeSet<String> = server
        .router
        .follow_up
        .deliveries
        .channels()
        .blocked()
        .keys()
        .map(|channel| channel.to.to_string())
        .collect();
    let missing_workloads =
        missing_workloads.into_iter().filter(|workload| !view.workloads.contains_key(workload));
    let missing_workloads =
        missing_workloads.map(|workload| MessageAlert { workload, given_up: 0, is_missing: true });
    let dead_letters = dead_letters.into_iter().map(|(workload, dead_letters)| MessageAlert {
        workload,
        given_up: dead_letters,
        is_missing: false,
    });
    dead_letters.chain(missing_workloads).collect()
}
