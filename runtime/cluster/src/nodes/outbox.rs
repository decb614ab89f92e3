//! Non-blocking one-way messages to peers.
//!
//! A message normally goes straight to its stream. The protocol shells must not stall on an unresponsive
//! peer, so a message that would have to wait goes to the peer's bounded backlog instead. Messages are
//! dropped if that is full or the connection is lost. The protocol retransmits anything that matters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{NodeThreads, TrafficClass};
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
    backlogs: BTreeMap<(NodeId, TrafficClass), Backlog>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Backlog {
    queue: mpsc::Sender<Bytes>,
    /// The number of messages, including the one that is being sent.
    len: Arc<AtomicUsize>,
}

impl Outbox {
    pub fn new(peers: Arc<Peers>) -> Outbox {
        Outbox { peers, backlogs: BTreeMap::new(), tasks: JoinSet::new() }
    }

    pub fn post(&mut self, node: NodeId, class: TrafficClass, mut body: Bytes) {
        if self.backlogs.get(&(node, class)).is_none_or(|backlog| backlog.len.load(Ordering::SeqCst) == 0) {
            match self.peers.try_send(node, class, body, Instant::now() + SEND_TIMEOUT) {
                Ok(()) => return,
                Err(unsent) => body = unsent,
            }
        }
        while self.tasks.try_join_next().is_some() {}
        let backlog = self.backlogs.entry((node, class)).or_insert_with(|| {
            let (queue, receiver) = mpsc::channel(QUEUE_MAX);
            let len = Arc::default();
            let delivery = deliver(self.peers.clone(), node, class, receiver, Arc::clone(&len));
            self.peers.net().threads().spawn_for(class, &mut self.tasks, delivery);
            Backlog { queue, len }
        });
        if let Ok(slot) = backlog.queue.try_reserve() {
            backlog.len.fetch_add(1, Ordering::SeqCst);
            slot.send(body);
        }
    }

    pub(crate) fn threads(&self) -> &NodeThreads {
        self.peers.net().threads()
    }

    /// Closes the queues of nodes that are no longer members.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.backlogs.retain(|(node, _), _| keep(*node));
    }
}

async fn deliver(
    peers: Arc<Peers>,
    node: NodeId,
    class: TrafficClass,
    mut queue: mpsc::Receiver<Bytes>,
    len: Arc<AtomicUsize>,
) {
    let mut cooldown_until = Instant::now();
    while let Some(body) = queue.recv().await {
        let now = Instant::now();
        if now >= cooldown_until
            && let Err(error) = peers.send(node, class, body, now + SEND_TIMEOUT).await
        {
            tracing::debug!(%node, %class, %error, "cannot send message to peer");
            cooldown_until = Instant::now() + COOLDOWN;
        }
        len.fetch_sub(1, Ordering::SeqCst);
    }
}
