//! The side of feeds at the node of their followers: it asks owners for what its chains want (rule 41).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use shardloom_protocol::live::{Followed, LiveReply, LiveRequest};
use shardloom_sharding::ids::{NodeId, ShardId};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::request::request;
use super::telling;
use crate::server::NodeServer;
use crate::server::followed_objects::Feed;
use crate::view::View;

/// How often owners are asked about all that is followed. News that is lost costs so long.
const DOUBT_EVERY: Duration = Duration::from_secs(5);
/// The pause before an owner is asked again that has told nothing.
const PAUSE: Duration = Duration::from_millis(50);
/// Feeds of one request.
const FEEDS_MAX: usize = 1_000;
/// Places of one feed in it: its followers are at one, unless they are behind.
const PLACES_MAX: usize = 8;
/// How long a node is without a lease before its followers have to go elsewhere: longer than an election.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);

/// Feeds that wait for one owner, while one request to it is under way.
#[derive(Default)]
struct Queue {
    feeds: Vec<Arc<Feed>>,
    is_busy: bool,
}

/// Asks for all that is wanted, each owner by itself.
pub async fn run(server: Arc<NodeServer>) {
    let mut queues: BTreeMap<Option<NodeId>, Queue> = BTreeMap::new();
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            feeds = server.followed.wanting() => {
                let view = server.cluster.view();
                for feed in feeds {
                    let owner = feed.shard().and_then(|shard| view.map.owner(shard));
                    queues.entry(owner).or_default().feeds.push(feed);
                }
            }
            Some(owner) = requests.next() => queues.entry(owner).or_default().is_busy = false,
        }
        queues.retain(|_, queue| queue.is_busy || !queue.feeds.is_empty());
        for (owner, queue) in queues.iter_mut().filter(|(_, queue)| !queue.is_busy) {
            let feeds = queue.feeds.drain(..queue.feeds.len().min(FEEDS_MAX)).collect();
            queue.is_busy = true;
            requests.push(fetch(&server, *owner, feeds));
        }
    }
}

async fn fetch(server: &NodeServer, owner: Option<NodeId>, feeds: Vec<Arc<Feed>>) -> Option<NodeId> {
    let (view, mut asked, mut places) = (server.cluster.view(), Vec::new(), Vec::new());
    for feed in &feeds {
        let Some(shard) = feed.shard().filter(|shard| view.map.owner(*shard) == owner) else { continue };
        for place in feed.chain().wanted().iter().take(PLACES_MAX) {
            asked.push((feed, *place));
            places.push(Followed { object: feed.object.clone(), shard, place: *place });
        }
    }
    let shards: Vec<ShardId> = places.iter().map(|place| place.shard).collect();
    let has_moved = |now: &View| shards.first().is_some_and(|shard| now.map.owner(*shard) != owner);
    let told = match owner.filter(|_| !places.is_empty()) {
        Some(node) if node == view.this_node => telling::behind(server, node, places).await,
        Some(node) => tokio::select! {
            reply = request(server, node, LiveRequest::Follow(view.this_node, places)) => match reply {
                Some(LiveReply::Follow(told)) => told,
                _ => Vec::new(),
            },
            // A dead owner is not waited for.
            _ = server.cluster.view_when(has_moved, Instant::now() + DOUBT_EVERY) => Vec::new(),
        },
        None => Vec::new(),
    };
    let mut has_learnt = false;
    for ((feed, place), behind) in asked.into_iter().zip(told) {
        let Some(behind) = behind else { continue };
        has_learnt = true;
        if feed.chain().learn(place, behind) {
            server.followed.wake(feed);
        }
    }
    if !has_learnt {
        sleep(PAUSE).await;
    }
    feeds.iter().for_each(|feed| server.followed.asked(feed));
    owner
}

/// Has owners asked again, now and then and when shards move. Wakes followers when their leave may have
/// changed.
pub async fn watch(server: Arc<NodeServer>) {
    let (mut changed, mut before) = (server.cluster.changed(), server.cluster.view());
    let (mut ticks, mut leased) = (interval(DOUBT_EVERY), Instant::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_cut_off = server.followed.is_cut_off.load(Ordering::Relaxed);
        let is_tick = tokio::select! {
            _ = ticks.tick() => true,
            () = tokio::time::sleep_until(leased + CUT_OFF_AFTER), if !before.lease_live && !is_cut_off => false,
            seen = changed.changed() => match seen {
                Ok(()) => false,
                Err(_) => return,
            },
        };
        let view = server.cluster.view();
        if view.lease_live || before.lease_live {
            leased = Instant::now();
        }
        let is_over = leased.elapsed() >= CUT_OFF_AFTER;
        server.followed.is_cut_off.store(is_over, Ordering::Relaxed);
        if is_tick {
            server.router.audience.forget_silent();
        }
        if is_tick || is_over || view.applied != before.applied || view.epoch() != before.epoch() {
            for feed in server.followed.feeds() {
                let has_moved =
                    feed.shard().is_some_and(|shard| view.map.epoch(shard) != before.map.epoch(shard));
                if is_tick {
                    feed.age();
                }
                if is_tick || has_moved {
                    feed.chain().doubt();
                    server.followed.want(&feed);
                }
                if is_over || view.standing(&feed.object.workload) != before.standing(&feed.object.workload) {
                    server.followed.wake(&feed);
                }
            }
        }
        before = view;
    }
}
