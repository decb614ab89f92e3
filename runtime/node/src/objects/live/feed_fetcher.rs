//! The subscriber side of feeds: fetches the events that this node's chains are missing from the shard owners
//! (rule 41).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use shardloom::view::View;
use shardloom_objects::limits::EVENT_BYTES_MAX;
use shardloom_protocol::live::FeedSubscription;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::{NodeId, ShardId};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::feed_publisher;
use super::request::request_large;
use crate::server::NodeServer;
use crate::server::subscriptions::Feed;

/// Interval at which owners are polled for all subscribed feeds. A lost notification delays events by this
/// long.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before retrying an owner that returned nothing.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of feeds per request.
const FEEDS_MAX: usize = 1_000;
/// Maximum number of cursors per feed in a request. A feed's subscribers share one cursor unless some are
/// lagging.
const CURSORS_MAX: usize = 8;
/// Time without a lease after which a node's subscribers must reconnect elsewhere. Longer than an election.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);

/// The feeds queued for one owner. At most one request per owner is in flight.
#[derive(Default)]
struct FetchQueue {
    feeds: Vec<Arc<Feed>>,
    is_busy: bool,
}

/// Fetches all missing events, with independent requests for each owner.
pub async fn run(server: Arc<NodeServer>) {
    let mut queues: BTreeMap<Option<NodeId>, FetchQueue> = BTreeMap::new();
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            feeds = server.subscriptions.next_polls() => {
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
    let (view, mut requested_feeds, mut cursors) = (server.cluster.view(), Vec::new(), Vec::new());
    for feed in &feeds {
        let Some(shard) = feed.shard().filter(|shard| view.map.owner(*shard) == owner) else { continue };
        for cursor in feed.chain().cursors_to_poll().iter().take(CURSORS_MAX) {
            requested_feeds.push((feed, *cursor));
            cursors.push(FeedSubscription { object: feed.object.clone(), shard, place: *cursor });
        }
    }
    let shards: Vec<ShardId> = cursors.iter().map(|cursor| cursor.shard).collect();
    let has_moved = |now: &View| shards.first().is_some_and(|shard| now.map.owner(*shard) != owner);
    let responses = match owner.filter(|_| !cursors.is_empty()) {
        Some(node) if node == view.this_node => feed_publisher::events_after(server, node, cursors).await,
        Some(node) => tokio::select! {
            reply = request_large(server, node, rpc::Follow(view.this_node, cursors), EVENT_BYTES_MAX as usize) => reply.unwrap_or_default(),
            // Do not wait for a dead owner.
            _ = server.cluster.view_when(has_moved, Instant::now() + 2 * POLL_INTERVAL) => Vec::new(),
        },
        None => Vec::new(),
    };
    let mut made_progress = false;
    for ((feed, cursor), catch_up) in requested_feeds.into_iter().zip(responses) {
        let Some(catch_up) = catch_up else { continue };
        made_progress = true;
        server.subscriptions.handle_poll_reply(feed, cursor, catch_up);
    }
    if !made_progress {
        sleep(RETRY_DELAY).await;
    }
    feeds.iter().for_each(|feed| server.subscriptions.finish_poll(feed));
    owner
}

/// Schedules polls of the owners, periodically and when shards move. Wakes subscribers when their
/// authorization may have changed.
pub async fn watch(server: Arc<NodeServer>) {
    let (mut view_changes, mut previous_view) = (server.cluster.changed(), server.cluster.view());
    let (mut ticks, mut last_leased) = (interval(POLL_INTERVAL), Instant::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_cut_off = server.subscriptions.is_cut_off.load(Ordering::Relaxed);
        let is_tick = tokio::select! {
            _ = ticks.tick() => true,
            () = tokio::time::sleep_until(last_leased + CUT_OFF_AFTER), if !previous_view.lease_live && !is_cut_off => false,
            seen = view_changes.changed() => match seen {
                Ok(()) => false,
                Err(_) => return,
            },
        };
        let view = server.cluster.view();
        if view.lease_live || previous_view.lease_live {
            last_leased = Instant::now();
        }
        let cut_off_now = last_leased.elapsed() >= CUT_OFF_AFTER;
        server.subscriptions.is_cut_off.store(cut_off_now, Ordering::Relaxed);
        if is_tick {
            server.router.follow_up.subscriptions.remove_expired();
        }
        if is_tick
            || cut_off_now
            || view.applied != previous_view.applied
            || view.epoch() != previous_view.epoch()
        {
            for feed in server.subscriptions.feeds() {
                let has_moved =
                    feed.shard().is_some_and(|shard| view.map.epoch(shard) != previous_view.map.epoch(shard));
                if is_tick {
                    feed.prune();
                }
                if is_tick || has_moved {
                    feed.chain().request_poll();
                    server.subscriptions.schedule_poll(&feed);
                }
                if cut_off_now
                    || view.subscription_basis(&feed.object.workload)
                        != previous_view.subscription_basis(&feed.object.workload)
                {
                    server.subscriptions.wake(&feed);
                }
            }
        }
        previous_view = view;
    }
}
