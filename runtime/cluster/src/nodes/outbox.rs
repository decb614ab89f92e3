//! Non-blocking one-way messages to peers.
//!
//! The protocol shells must not stall on an unresponsive peer, so each peer has its own bounded queue and
//! task. Messages are dropped if the queue is full or the connection is lost. The protocol retransmits
//! anything that matters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::nodes::peers::Peers;

/// The maximum number of queued messages per peer, enough for a few rounds of retransmissions.
const QUEUE_MAX: usize = 256;
/// How long a message may wait to be sent. By then the protocol has retransmitted it.
const SEND_TIMEOUT: Duration = Duration::from_millis(500);
/// After a failure, messages to the peer are dropped for this long instead of being tried one by one.
const COOLDOWN: Duration = Duration::from_millis(100);

/// Sends messages to each peer in order. Dropping it aborts its tasks.
#[derive(Debug)]
pub struct Outbox {
    peers: Arc<Peers>,
    queues: BTreeMap<(NodeId, TrafficClass), mpsc::Sender<Bytes>>,
    tasks: JoinSet<()>,
}

impl Outbox {
    pub fn new(peers: Arc<Peers>) -> Outbox {
        Outbox { peers, queues: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Queues a message. Returns false if the queue is full.
    pub fn post(&mut self, node: NodeId, class: TrafficClass, body: Bytes) -> bool {
        while self.tasks.try_join_next().is_some() {}
        let queue = self.queues.entry((node, class)).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(QUEUE_MAX);
            let delivery = deliver(self.peers.clone(), node, class, receiver);
            self.peers.net().threads().spawn_for(class, &mut self.tasks, delivery);
            sender
        });
        queue.try_send(body).is_ok()
    }

    /// Closes the queues of nodes that are no longer members.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.queues.retain(|(node, _), _| keep(*node));
    }
}

async fn deliver(peers: Arc<Peers>, node: NodeId, class: TrafficClass, mut queue: mpsc::Receiver<Bytes>) {
    let mut cooldown_until: Option<Instant> = None;
    while let Some(body) = queue.recv().await {
        if cooldown_until.is_some_and(|deadline| Instant::now() < deadline) {
            continue;
        }
        cooldown_until = match peers.send(node, class, body, Instant::now() + SEND_TIMEOUT).await {
            Ok(()) => None,
            Err(error) => {
                tracing::debug!(%node, %class, %error, "cannot send message to peer");
                Some(Instant::now() + COOLDOWN)
            }
        };
    }
}
