//! The objects that this node's clients subscribe to, each with its [`FeedCache`] and its waiting
//! subscribers.

use std::collections::{HashMap, HashSet, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use shardloom_objects::subscription::{FeedCache, ReadOutcome, Subscriber};
use shardloom_protocol::live::{EventId, FeedBacklog, FeedEvent, FeedNotification, ObjectName, SocketId};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_threads::stay_in_pool;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::subscriber_limits::SubscriberLimiter;
use super::wait_list::{FeedWaiter, WaitList, WakeGroupGuard};

/// Number of subscribers woken together. Calls get to run between two groups.
const WAKE_GROUP_SIZE: usize = 48;
/// How long the next group waits for a subscriber, which may be stuck in a write.
const GROUP_TIMEOUT: Duration = Duration::from_millis(2);
/// How long to wake subscribers before pausing. Without the pause, the thread would look saturated to the
/// logic that moves calls to the pool.
const BUSY_TIME_MAX: Duration = Duration::from_millis(5);
/// Length of that pause.
const COOLDOWN: Duration = Duration::from_millis(1);
/// A feed with this many subscribers on this node is *crowded*. One of its events would keep the single call
/// thread busy for milliseconds, so its subscribers run in the pool.
const CROWDED_SUBSCRIBERS_MIN: usize = 256;
/// Maximum number of subscriber queries that are rerun concurrently. A deploy reruns all of them.
const REQUERIES_MAX: usize = 64;
/// The same limit for a single object, which cannot answer more queries at once.
const OBJECT_REQUERIES_MAX: usize = 8;
/// How long a rerun query holds its node-wide permit. A slower one is waiting for its object, and must not
/// block others.
const PERMIT_HOLD_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum number of WebSocket messages that a node sends to one object at once. It is enough to share a
/// commit among many calls, and a crowd waits here instead of overflowing the object's queue.
const OBJECT_MESSAGES_MAX: u32 = 64;
/// A message counts once more towards that limit for each of these bytes.
const MESSAGE_UNIT_BYTES: usize = 64 << 10;

/// All feed subscriptions on this node.
#[derive(Debug)]
pub struct FeedSubscribers {
    pub(crate) limiter: Arc<SubscriberLimiter>,
    /// Permits for rerunning queries.
    requery_permits: Semaphore,
    /// Whether this node has had no lease for so long that subscribers should reconnect elsewhere.
    pub is_cut_off: AtomicBool,
    feeds: Mutex<HashMap<ObjectName, Weak<Feed>>>,
    /// Feeds that need to poll their owners.
    poll_queue: FeedQueue,
    /// Feeds whose subscribers are being woken.
    wake_queue: FeedQueue,
    /// The same queue for crowded feeds.
    crowded_wake_queue: FeedQueue,
    sockets: Mutex<HashSet<SocketId>>,
}

/// One object's feed.
#[derive(Debug)]
pub struct Feed {
    /// The object that publishes the feed.
    pub object: ObjectName,
    /// Locked after `chain`.
    waiting: Mutex<WaitList>,
    /// Permits for rerunning the queries of this feed's subscribers.
    requery_permits: Semaphore,
    /// Permits for executing the messages of this feed's WebSockets.
    message_permits: Semaphore,
    chain: Mutex<FeedCache>,
    shard: Mutex<Option<ShardId>>,
    /// Whether the feed is in [`FeedSubscribers::poll_queue`], or a poll of its owner is in flight.
    is_poll_pending: AtomicBool,
    /// Whether the feed has ever had [`CROWDED_SUBSCRIBERS_MIN`] waiting subscribers.
    is_crowded: AtomicBool,
}

/// A queue of feeds for a task to process. Each feed appears at most once.
#[derive(Debug, Default)]
struct FeedQueue {
    feeds: Mutex<VecDeque<Weak<Feed>>>,
    added: Notify,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl FeedQueue {
    fn push(&self, feed: &Arc<Feed>) {
        locked(&self.feeds).push_back(Arc::downgrade(feed));
        self.added.notify_one();
    }

    fn pop(&self) -> Option<Arc<Feed>> {
        let mut feeds = locked(&self.feeds);
        std::iter::from_fn(|| feeds.pop_front()).find_map(|feed| feed.upgrade())
    }
}

impl Feed {
    /// Drops old entries of the chain, and the waiters of disconnected subscribers.
    pub fn prune(&self) {
        self.chain().evict_old();
        locked(&self.waiting).prune();
    }

    /// Stops waiting, and moves the subscriber past the entries that have not concerned it. If the feed is
    /// crowded, the current task moves to the pool.
    pub fn resume(&self, waiter: &mut FeedWaiter, subscriber: &mut Subscriber) {
        if let Some(position) = locked(&self.waiting).resume(waiter) {
            subscriber.skip_to(position);
        }
        if self.is_crowded.load(Ordering::Relaxed) {
            stay_in_pool();
        }
    }

    /// Reads a subscriber's next entries. If that leaves none, the waiter is woken by any change since
    /// [`Feed::resume`] that may concern the subscriber.
    pub fn read(
        &self,
        waiter: &mut FeedWaiter,
        subscriber: &mut Subscriber,
        emit: impl FnMut(Option<EventId>, &FeedEvent),
    ) -> ReadOutcome {
        let mut chain = self.chain();
        let outcome = subscriber.read(AllRules, &mut chain, emit);
        if outcome == ReadOutcome::Wait {
            let mut waiting = locked(&self.waiting);
            waiting.register(waiter, subscriber.idle_position(&chain));
            if waiting.count() == CROWDED_SUBSCRIBERS_MIN {
                self.is_crowded.store(true, Ordering::Relaxed);
            }
        }
        outcome
    }

    /// Waits until a WebSocket may execute a message of `bytes`. Its subscriber, whose position is `cursor`,
    /// must first have caught up with the feed. When the node cannot deliver events as fast as they are
    /// published, all senders therefore slow down, but a slow client delays only itself.
    pub async fn admit_message(
        &self,
        bytes: usize,
        socket: SocketId,
        cursor: &mut watch::Receiver<EventId>,
    ) -> Option<SemaphorePermit<'_>> {
        let permits = ((1 + bytes / MESSAGE_UNIT_BYTES) as u32).min(OBJECT_MESSAGES_MAX);
        loop {
            let permit = self.message_permits.acquire_many(permits).await.ok();
            let position = *cursor.borrow_and_update();
            let is_parked = locked(&self.waiting).is_parked(socket);
            // Once the subscription has ended, the remaining messages run regardless.
            if is_parked || !self.chain().is_far_behind(position) || cursor.has_changed().is_err() {
                return permit;
            }
            drop(permit);
            let _ = cursor.changed().await;
        }
    }

    /// Locks the feed's chain.
    pub fn chain(&self) -> MutexGuard<'_, FeedCache> {
        locked(&self.chain)
    }

    /// Locks the feed's shard, which is known once a query has been answered.
    pub fn shard(&self) -> MutexGuard<'_, Option<ShardId>> {
        locked(&self.shard)
    }
}

impl FeedSubscribers {
    /// Creates an empty set that admits at most `subscribers_max` subscribers.
    pub fn new(subscribers_max: u64) -> FeedSubscribers {
        FeedSubscribers {
            limiter: SubscriberLimiter::new(subscribers_max),
            requery_permits: Semaphore::new(REQUERIES_MAX),
            is_cut_off: AtomicBool::new(false),
            feeds: Mutex::default(),
            poll_queue: FeedQueue::default(),
            wake_queue: FeedQueue::default(),
            crowded_wake_queue: FeedQueue::default(),
            sockets: Mutex::default(),
        }
    }

    /// Returns an object's feed. The subscription lasts as long as any reference to the feed.
    pub fn feed(&self, object: ObjectName) -> Arc<Feed> {
        let mut feeds = locked(&self.feeds);
        if let Some(feed) = feeds.get(&object).and_then(Weak::upgrade) {
            return feed;
        }
        let (waiters, chain, shard, is_poll_pending, is_crowded) = Default::default();
        let requery_permits = Semaphore::new(OBJECT_REQUERIES_MAX);
        let feed = Arc::new(Feed {
            object: object.clone(),
            waiting: waiters,
            requery_permits,
            message_permits: Semaphore::new(OBJECT_MESSAGES_MAX as usize),
            chain,
            shard,
            is_poll_pending,
            is_crowded,
        });
        feeds.insert(object, Arc::downgrade(&feed));
        feed
    }

    /// Returns all live feeds.
    pub fn feeds(&self) -> Vec<Arc<Feed>> {
        let mut feeds = locked(&self.feeds);
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.values().filter_map(Weak::upgrade).collect()
    }

    /// Handles a notification from an object's owner.
    pub fn handle_notification(&self, object: &ObjectName, notification: FeedNotification) {
        let Some(feed) = locked(&self.feeds).get(object).and_then(Weak::upgrade) else { return };
        let mut chain = feed.chain();
        self.schedule(&feed, |waiting| waiting.release_for(&notification));
        chain.handle_notification(notification);
    }

    /// Handles the owner's reply to a poll for the entries after `cursor`.
    pub fn handle_poll_reply(&self, feed: &Arc<Feed>, cursor: EventId, backlog: FeedBacklog) {
        let mut chain = feed.chain();
        if chain.handle_poll_reply(cursor, backlog) {
            self.wake(feed);
        }
    }

    /// Schedules a poll of the feed's owner, if the chain is missing anything.
    pub fn schedule_poll(&self, feed: &Arc<Feed>) {
        if !feed.chain().cursors_to_poll().is_empty() && !feed.is_poll_pending.swap(true, Ordering::SeqCst) {
            self.poll_queue.push(feed);
        }
    }

    /// Waits for feeds that need a poll. Call [`FeedSubscribers::finish_poll`] for each of them.
    ///
    /// # Cancel safety
    /// No feed is lost.
    pub async fn next_polls(&self) -> Vec<Arc<Feed>> {
        self.poll_queue.added.notified().await;
        std::iter::from_fn(|| self.poll_queue.pop()).collect()
    }

    /// Records that a poll of the feed's owner has finished, successfully or not.
    pub fn finish_poll(&self, feed: &Arc<Feed>) {
        feed.is_poll_pending.store(false, Ordering::SeqCst);
        self.schedule_poll(feed);
    }

    /// Reruns a subscriber's query, subject to the concurrency limits.
    pub async fn run_requery<T>(&self, feed: &Feed, query: impl Future<Output = T>) -> T {
        let (_object_permit, node_permit) =
            (feed.requery_permits.acquire().await, self.requery_permits.acquire().await);
        let mut query = pin!(query);
        let query_result = timeout(PERMIT_HOLD_TIMEOUT, &mut query).await;
        drop(node_permit);
        match query_result {
            Ok(query_result) => query_result,
            Err(_) => query.await,
        }
    }

    /// Schedules all waiting subscribers of a feed to be woken.
    pub fn wake(&self, feed: &Arc<Feed>) {
        self.schedule(feed, WaitList::release_all);
    }

    fn schedule(&self, feed: &Arc<Feed>, release: impl FnOnce(&mut WaitList)) {
        let mut waiting = locked(&feed.waiting);
        let was_queued = waiting.has_due();
        release(&mut waiting);
        if !was_queued && waiting.has_due() {
            self.wake_queue_for(feed).push(feed);
        }
    }

    fn wake_queue_for(&self, feed: &Feed) -> &FeedQueue {
        if feed.is_crowded.load(Ordering::Relaxed) { &self.crowded_wake_queue } else { &self.wake_queue }
    }

    /// Wakes the subscribers of feeds that are not crowded, for as long as the node runs. Must run on the
    /// call threads.
    pub async fn run_waker(&self) {
        let mut busy_since = Instant::now();
        loop {
            if !self.run_group(&self.wake_queue).await {
                self.wake_queue.added.notified().await;
                busy_since = Instant::now();
            } else if busy_since.elapsed() < BUSY_TIME_MAX {
                tokio::task::yield_now().await;
            } else {
                sleep(COOLDOWN).await;
                busy_since = Instant::now();
            }
        }
    }

    /// Wakes the subscribers of crowded feeds, for as long as the node runs. Must run in the pool, where each
    /// such task keeps about one thread busy.
    pub async fn run_crowded_waker(&self) {
        loop {
            if self.run_group(&self.crowded_wake_queue).await {
                tokio::task::yield_now().await;
            } else {
                self.crowded_wake_queue.added.notified().await;
            }
        }
    }

    /// Wakes one group of subscribers and waits until it has run, so that calls never queue behind many
    /// subscribers. A subscriber that is woken late gets several events at once. Returns whether any was
    /// woken.
    async fn run_group(&self, queue: &FeedQueue) -> bool {
        let (group, mut has_run) = mpsc::channel(1);
        let has_woken = self.wake_group(queue, group) > 0;
        if has_woken {
            let _ = timeout(GROUP_TIMEOUT, has_run.recv()).await;
        }
        has_woken
    }

    /// Wakes one group of subscribers, taking feeds round-robin, and returns the number woken.
    fn wake_group(&self, queue: &FeedQueue, group: WakeGroupGuard) -> usize {
        let mut woken = 0;
        while woken < WAKE_GROUP_SIZE
            && let Some(feed) = queue.pop()
        {
            let mut waiting = locked(&feed.waiting);
            woken += waiting.wake_due(WAKE_GROUP_SIZE - woken, &group);
            if waiting.has_due() {
                self.wake_queue_for(&feed).push(&feed);
            }
        }
        woken
    }

    /// Locks the set of sockets that are open on this node.
    pub fn sockets(&self) -> MutexGuard<'_, HashSet<SocketId>> {
        locked(&self.sockets)
    }
}
