//! Requests clock readings from peers.
//!
//! Replies to calls carry a reading, and a background task polls idle peers. So a call rarely has to request
//! one itself.

use std::time::Duration;

use futures::future::join_all;
use shardloom_cluster::clock;
use shardloom_protocol::peer::{PeerRequest, rpc};
use shardloom_sharding::ids::{Epoch, NodeId};
use shardloom_sharding::requests::attempts::PeerClock;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout};

use super::relays::Relays;
use crate::cluster::ClusterClient;
use crate::cluster::peers::decode_reply;

/// The age at which an idle peer is polled. The allowance for clock drift is 100 ms by then.
const POLL_AGE: Duration = Duration::from_secs(5);
/// A large cluster polls at a greater age, this much per member, so that a node's rate of polls is constant.
const POLL_AGE_PER_MEMBER: Duration = Duration::from_millis(500);
/// The timeout of a poll, and the longest interval between two checks for old readings.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest interval between two checks: the view may change many times per second.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

impl Relays {
    /// Requests a reading from the owner of `epoch`, through a relay if necessary.
    pub(super) async fn read_clock(
        &self,
        cluster: &ClusterClient,
        node: NodeId,
        epoch: Epoch,
        deadline: Instant,
    ) -> Option<PeerClock> {
        let request = PeerRequest::Clock.encode().ok()?;
        let reply = self.request(cluster, node, TrafficClass::Control, request, deadline).await.ok()?;
        self.store_reply(node, epoch, &reply)
    }

    fn store_reply(&self, node: NodeId, epoch: Epoch, reply: &[u8]) -> Option<PeerClock> {
        let clock_reading = decode_reply::<rpc::Clock>(reply).ok()?;
        Some(self.peers().clocks.update(node, epoch, clock_reading, clock::now()))
    }

    /// Keeps a recent reading of every live member. Never returns.
    pub async fn poll_clocks(&self, cluster: &ClusterClient) {
        let Ok(request) = PeerRequest::Clock.encode() else { return };
        let mut view_changes = cluster.changed();
        loop {
            view_changes.mark_unchanged();
            join_all(self.due_for_poll(cluster).into_iter().map(async |node| {
                let deadline = Instant::now() + POLL_TIMEOUT;
                if let Ok(reply) =
                    cluster.request(node, TrafficClass::Control, request.clone(), deadline).await
                {
                    self.store_reply(node, Epoch(0), &reply);
                }
            }))
            .await;
            sleep(POLL_INTERVAL_MIN).await;
            let _ = timeout(POLL_TIMEOUT, view_changes.changed()).await;
        }
    }

    fn due_for_poll(&self, cluster: &ClusterClient) -> Vec<NodeId> {
        let (view, now) = (cluster.view(), clock::now());
        let clocks = &mut self.peers().clocks;
        clocks.retain(|node| view.members.contains_key(node));
        let poll_age = POLL_AGE.max(POLL_AGE_PER_MEMBER * view.members.len() as u32);
        let is_due = |node: &NodeId| clocks.get(*node).is_none_or(|clock| clock.age(now) >= poll_age);
        view.live_nodes().filter(|node| *node != view.this_node).filter(is_due).collect()
    }
}
