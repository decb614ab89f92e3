//! The owner's side of feeds: it sends news once that is committed, and tells what is behind a place (rules
//! 41 and 42).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use shardloom_objects::feed;
use shardloom_protocol::live::{Behind, Followed, LiveRequest, News, ObjectName, Published};
use shardloom_sharding::ids::{Epoch, NodeId, Position, ShardId};
use shardloom_sharding::protocol::rules::AllRules;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::request::request;
use crate::calls::follow_up::audience::{NEWS_BYTES_MORE, Waiting};
use crate::server::NodeServer;

/// Bytes of news that wait for one node, and of one answer. A node that misses some asks for them.
const BYTES_MAX: usize = 4 << 20;
/// How long an answer waits for commits. What it lacks then is asked for again.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(500);
/// Places that are read before others get the thread: each may be at the disk.
const READ_AT_ONCE: usize = 16;

/// News that waits for a node, while one request to it is under way.
#[derive(Default)]
struct Queue {
    news: Vec<(ObjectName, News)>,
    bytes: usize,
    is_busy: bool,
}

/// Sends news: that of a shard in its order.
pub async fn run(server: Arc<NodeServer>) {
    let mut incoming = server.router.audience.waiting.lock().await;
    let mut shards: BTreeMap<(ShardId, Epoch), VecDeque<Waiting>> = BTreeMap::new();
    let mut queues: BTreeMap<NodeId, Queue> = BTreeMap::new();
    let (mut commits, mut requests) = (FuturesUnordered::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            Some(waiting) = incoming.recv() => {
                let of_shard = shards.entry(waiting.commit.at).or_default();
                if of_shard.is_empty() {
                    commits.push(commit_of(&waiting));
                }
                of_shard.push_back(waiting);
            }
            Some((at, upto)) = commits.next() => {
                // What an epoch has not committed at its end, the next owner tells if it is there.
                let Some((mut of_shard, upto)) = shards.remove(&at).zip(upto) else { continue };
                while let Some(waiting) = of_shard.pop_front_if(|waiting| waiting.commit.upto <= upto) {
                    hand_out(&server, waiting, &mut queues);
                }
                if let Some(next) = of_shard.front() {
                    commits.push(commit_of(next));
                    shards.insert(at, of_shard);
                }
            }
            Some(node) = requests.next() => queues.entry(node).or_default().is_busy = false,
            else => return,
        }
        queues.retain(|_, queue| queue.is_busy || !queue.news.is_empty());
        for (node, queue) in queues.iter_mut().filter(|(_, queue)| !queue.is_busy) {
            let Queue { news, .. } = std::mem::replace(queue, Queue { is_busy: true, ..Queue::default() });
            requests.push(send(&server, *node, news));
        }
    }
}

/// Waits for the commit of news, and says how far its log is committed then; nothing if its epoch ends first.
fn commit_of(waiting: &Waiting) -> impl Future<Output = ((ShardId, Epoch), Option<Position>)> + use<> {
    let (at, upto, committed) = (waiting.commit.at, waiting.commit.upto, waiting.commit.committed.clone());
    async move { (at, reached(committed, upto).await) }
}

async fn reached(mut committed: watch::Receiver<Position>, upto: Position) -> Option<Position> {
    committed.wait_for(|reached| *reached >= upto).await.ok().map(|reached| *reached)
}

fn hand_out(
    server: &NodeServer,
    Waiting { object, news, .. }: Waiting,
    queues: &mut BTreeMap<NodeId, Queue>,
) {
    let this_node = server.cluster.view().this_node;
    for node in server.router.audience.of(&object) {
        if node == this_node {
            server.followed.hear(&object, news.clone());
            continue;
        }
        let queue = queues.entry(node).or_default();
        if queue.bytes < BYTES_MAX {
            queue.bytes += news.bytes() + object.key.len() + NEWS_BYTES_MORE;
            queue.news.push((object.clone(), news.clone()));
        }
    }
}

async fn send(server: &NodeServer, node: NodeId, news: Vec<(ObjectName, News)>) -> NodeId {
    request(server, node, LiveRequest::News(news)).await;
    node
}

/// Tells what is behind places on the shards that this node serves, and has the node that asks get their
/// news.
pub async fn behind(server: &NodeServer, node: NodeId, places: Vec<Followed>) -> Vec<Option<Behind>> {
    let (view, mut bytes, mut found) = (server.cluster.view(), 0, Vec::with_capacity(places.len()));
    for (count, Followed { object, shard, place }) in (1..).zip(places) {
        let is_read = bytes < BYTES_MAX
            && shard.0 < view.shard_count()
            && view.workloads.contains_key(&object.workload);
        let opened = is_read.then(|| server.router.opened(shard, &object.workload)).flatten();
        found.push(opened.and_then(|opened| {
            // First: of a batch that is logged meanwhile the node hears in one way or the other.
            server.router.audience.join(object.clone(), node);
            let behind = feed::behind(AllRules, &*opened.view, &object.key, place).ok()?;
            if let Behind::All(calls) | Behind::Some(calls) = &behind {
                bytes += calls.iter().map(Published::bytes).sum::<usize>();
            }
            Some((behind, opened.state.committed(), feed::told_after(AllRules, opened.state.last())))
        }));
        if count % READ_AT_ONCE == 0 {
            tokio::task::yield_now().await;
        }
    }
    let (until, mut told) = (Instant::now() + COMMIT_WAIT_MAX, Vec::with_capacity(found.len()));
    for one in found {
        told.push(match one {
            Some((Behind::All(calls), ..)) if calls.is_empty() => Some(Behind::All(calls)),
            Some((behind, committed, upto)) => {
                timeout_at(until, reached(committed, upto)).await.ok().flatten().map(|_| behind)
            }
            None => None,
        });
    }
    told
}
