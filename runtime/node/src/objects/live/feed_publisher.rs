//! The owner side of feeds: sends notifications once they are committed, and returns the events after a
//! cursor (rules 41 and 42).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use shardloom::calls::follow_up::subscriptions::{NOTIFICATION_OVERHEAD_BYTES, PendingNotification};
use shardloom::calls::lookup::shard_of;
use shardloom::view::View;
use shardloom_objects::feed;
use shardloom_protocol::live::{
    FeedBacklog, FeedNotification, FeedSubscription, ObjectName, PublishedEntries,
};
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::{Epoch, NodeId, Position, ShardId};
use shardloom_sharding::protocol::rules::AllRules;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::request::request_large;
use crate::server::NodeServer;

/// Maximum size of the notifications queued for one node, and of one response, unless a single item is
/// larger. Either fits into one peer message. A node that misses some fetches them.
const BYTES_MAX: usize = 4 << 20;
/// Maximum number of objects for which a node is told that it missed notifications. It finds the others with
/// its next periodic poll.
const OVERFLOWED_MAX: usize = 256;
/// Time that a response waits for commits. Anything still missing is requested again.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of cursors read before yielding. Each read may hit the disk.
const READS_PER_YIELD: usize = 16;

/// The notifications queued for one node. At most one request per node is in flight.
#[derive(Default)]
struct NotificationQueue {
    notifications: Vec<(ObjectName, FeedNotification)>,
    bytes: usize,
    /// The objects whose events did not fit.
    overflowed: BTreeSet<ObjectName>,
    is_busy: bool,
}

/// Sends notifications, preserving their order within each shard.
pub async fn run(server: Arc<NodeServer>) {
    let mut incoming = server.router.follow_up.subscriptions.waiting.lock().await;
    let mut shards: BTreeMap<(ShardId, Epoch), VecDeque<PendingNotification>> = BTreeMap::new();
    let mut queues: BTreeMap<NodeId, NotificationQueue> = BTreeMap::new();
    let (mut commits, mut requests) = (FuturesUnordered::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            Some(pending) = incoming.recv() => {
                let of_shard = shards.entry(pending.commit.shard_epoch).or_default();
                if of_shard.is_empty() {
                    commits.push(wait_for_commit(&pending));
                }
                of_shard.push_back(pending);
            }
            Some((at, upto)) = commits.next() => {
                // Drop notifications that were uncommitted when their epoch ended. The next owner reports
                // them if their writes survived.
                let Some((mut of_shard, upto)) = shards.remove(&at).zip(upto) else { continue };
                while let Some(pending) = of_shard.pop_front_if(|pending| pending.commit.upto <= upto) {
                    distribute(&server, pending, &mut queues);
                }
                if let Some(next) = of_shard.front() {
                    commits.push(wait_for_commit(next));
                    shards.insert(at, of_shard);
                }
            }
            Some(node) = requests.next() => queues.entry(node).or_default().is_busy = false,
            else => return,
        }
        queues.retain(|_, queue| queue.is_busy || !queue.notifications.is_empty());
        for (node, queue) in queues.iter_mut().filter(|(_, queue)| !queue.is_busy) {
            let NotificationQueue { mut notifications, bytes, overflowed, .. } =
                std::mem::replace(queue, NotificationQueue { is_busy: true, ..NotificationQueue::default() });
            notifications.extend(overflowed.into_iter().map(|object| (object, FeedNotification::Removed)));
            requests.push(send(&server, *node, notifications, bytes));
        }
    }
}

/// Waits until a notification's write is committed, and returns the commit position. Returns `None` if its
/// epoch ends first.
fn wait_for_commit(
    pending: &PendingNotification,
) -> impl Future<Output = ((ShardId, Epoch), Option<Position>)> + use<> {
    let (shard_epoch, gate_position, committed) =
        (pending.commit.shard_epoch, pending.commit.upto, pending.commit.committed.clone());
    async move { (shard_epoch, wait_for_position(committed, gate_position).await) }
}

async fn wait_for_position(mut committed: watch::Receiver<Position>, position: Position) -> Option<Position> {
    committed
        .wait_for(|commit_position| *commit_position >= position)
        .await
        .ok()
        .map(|commit_position| *commit_position)
}

fn distribute(
    server: &NodeServer,
    PendingNotification { object, notification, .. }: PendingNotification,
    queues: &mut BTreeMap<NodeId, NotificationQueue>,
) {
    let this_node = server.cluster.view().this_node;
    for node in server.router.follow_up.subscriptions.subscribed_nodes(&object) {
        if node == this_node {
            server.subscriptions.handle_notification(&object, notification.clone());
            continue;
        }
        let queue = queues.entry(node).or_default();
        let bytes = notification.bytes() + object.key.len() + NOTIFICATION_OVERHEAD_BYTES;
        if queue.notifications.is_empty() || queue.bytes + bytes <= BYTES_MAX {
            queue.bytes += bytes;
            queue.notifications.push((object.clone(), notification.clone()));
        } else if queue.overflowed.len() < OVERFLOWED_MAX {
            queue.overflowed.insert(object.clone());
        }
    }
}

async fn send(
    server: &NodeServer,
    node: NodeId,
    notifications: Vec<(ObjectName, FeedNotification)>,
    bytes: usize,
) -> NodeId {
    request_large(server, node, rpc::FeedNotifications(notifications), bytes).await;
    node
}

/// A subscriber learns of a reshard later than the owner. The old shard would report a gap in the feed.
async fn is_on_shard(server: &NodeServer, view: &View, object: &ObjectName, shard: ShardId) -> bool {
    let Some(workload) = view.workloads.get(&object.workload) else { return false };
    !view.is_relocated_since(&workload.name, 0)
        || shard_of(&server.guests, view, workload, &object.key).await == Ok(shard)
}

/// Returns the events after each cursor, for the shards that this node serves, and registers `node` for their
/// future notifications.
pub async fn events_after(
    server: &NodeServer,
    node: NodeId,
    cursors: Vec<FeedSubscription>,
) -> Vec<Option<FeedBacklog>> {
    let (view, mut bytes, mut feed_reads) = (server.cluster.view(), 0, Vec::with_capacity(cursors.len()));
    for (count, FeedSubscription { object, shard, place: cursor }) in (1..).zip(cursors) {
        let should_read = bytes < BYTES_MAX
            && shard.0 < view.shard_count()
            && is_on_shard(server, &view, &object, shard).await;
        let handle = should_read.then(|| server.router.state_handle(shard, &object.workload)).flatten();
        feed_reads.push(handle.and_then(|handle| {
            // Register before reading, so that a batch logged in between reaches the node one way or the
            // other.
            server.router.follow_up.subscriptions.subscribe(object.clone(), node);
            let catch_up = feed::read_backlog(AllRules, &*handle.view, &object.key, cursor).ok()?;
            let activation = view.workloads.get(&object.workload)?.activation;
            if server.cluster.view().is_relocated_since(&object.workload, activation) {
                return None;
            }
            if let FeedBacklog::All(calls) | FeedBacklog::Some(calls) = &catch_up {
                let is_first = bytes == 0;
                bytes += calls.iter().map(PublishedEntries::bytes).sum::<usize>();
                if bytes > BYTES_MAX && !is_first {
                    return None;
                }
            }
            Some((
                catch_up,
                handle.state.committed(),
                feed::event_gate(AllRules, handle.state.last_write_position()),
            ))
        }));
        if count % READS_PER_YIELD == 0 {
            tokio::task::yield_now().await;
        }
    }
    let (deadline, mut results) = (Instant::now() + COMMIT_TIMEOUT, Vec::with_capacity(feed_reads.len()));
    for entry in feed_reads {
        results.push(match entry {
            Some((FeedBacklog::All(calls), ..)) if calls.is_empty() => Some(FeedBacklog::All(calls)),
            Some((catch_up, committed, end_position)) => {
                timeout_at(deadline, wait_for_position(committed, end_position))
                    .await
                    .ok()
                    .flatten()
                    .map(|_| catch_up)
            }
            None => None,
        });
    }
    results
}
