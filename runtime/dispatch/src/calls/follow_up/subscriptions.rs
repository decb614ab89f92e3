//! Tracks which nodes have subscribers to this node's objects, and queues notifications for them until they
//! commit.
//!
//! Correctness does not depend on this state, because each node polls all its subscriptions every few
//! seconds.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::live::{FeedNotification, ObjectName};
use shardloom_sharding::ids::{Epoch, NodeId, Position, ShardId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

/// How long a node receives notifications after its last poll. This allows for a few missed polls.
const SUBSCRIPTION_TTL: Duration = Duration::from_secs(30);
/// The maximum size of the notifications that await their commit. Ephemeral events may use half of it.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// The size of a notification beyond its strings.
pub const NOTIFICATION_OVERHEAD_BYTES: usize = 256;

/// The subscribed nodes of each object.
#[derive(Debug)]
pub struct Subscriptions {
    /// The time of each node's last poll.
    nodes: Mutex<HashMap<ObjectName, BTreeMap<NodeId, Instant>>>,
    capacity: Arc<Semaphore>,
    sender: mpsc::Sender<PendingNotification>,
    /// The receiver for the single task that sends notifications.
    pub waiting: tokio::sync::Mutex<mpsc::Receiver<PendingNotification>>,
}

/// The commit that a notification waits for.
#[derive(Debug)]
pub struct CommitBarrier {
    pub shard_epoch: (ShardId, Epoch),
    /// The log position that must be committed.
    pub upto: Position,
    /// The current commit position.
    pub committed: watch::Receiver<Position>,
}

/// A notification that awaits its commit.
#[derive(Debug)]
pub struct PendingNotification {
    pub object: ObjectName,
    pub notification: FeedNotification,
    pub commit: CommitBarrier,
    _permit: OwnedSemaphorePermit,
}

impl Default for Subscriptions {
    fn default() -> Subscriptions {
        let (sender, receiver) = mpsc::channel(WAITING_BYTES_MAX / NOTIFICATION_OVERHEAD_BYTES);
        let capacity = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        Subscriptions { nodes: Mutex::default(), capacity, sender, waiting: receiver.into() }
    }
}

impl Subscriptions {
    fn lock_nodes(&self) -> MutexGuard<'_, HashMap<ObjectName, BTreeMap<NodeId, Instant>>> {
        self.nodes.lock()
    }

    /// Creates or renews a node's subscription to an object.
    pub fn subscribe(&self, object: ObjectName, node: NodeId) {
        self.lock_nodes().entry(object).or_default().insert(node, Instant::now());
    }

    /// Returns the nodes that subscribe to an object.
    pub fn subscribed_nodes(&self, object: &ObjectName) -> Vec<NodeId> {
        self.lock_nodes().get(object).map_or_else(Vec::new, |nodes| nodes.keys().copied().collect())
    }

    /// Drops the subscriptions that were not renewed in time.
    pub fn remove_expired(&self) {
        let now = Instant::now();
        self.lock_nodes().retain(|_, nodes| {
            nodes.retain(|_, polled_at| now.duration_since(*polled_at) < SUBSCRIPTION_TTL);
            !nodes.is_empty()
        });
    }

    /// Queues a notification for the object's subscribed nodes. It is sent after `commit`, and after all
    /// earlier notifications of the shard. It is dropped if the queue is full.
    pub fn notify(&self, object: ObjectName, notification: FeedNotification, commit: CommitBarrier) {
        let is_shed =
            matches!(notification, FeedNotification::Hint(_) | FeedNotification::EphemeralFrame(..))
                && self.capacity.available_permits() < WAITING_BYTES_MAX / 2;
        if is_shed || !self.lock_nodes().contains_key(&object) {
            return;
        }
        let bytes = (notification.bytes() + object.key.len() + NOTIFICATION_OVERHEAD_BYTES) as u32;
        if let Ok(_permit) = Arc::clone(&self.capacity).try_acquire_many_owned(bytes) {
            let _ = self.sender.try_send(PendingNotification { object, notification, commit, _permit });
        }
    }
}
