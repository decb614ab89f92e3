//! The objects that this node's clients follow: for each its [`Chain`], and who waits for more of it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use shardloom_objects::following::Chain;
use shardloom_protocol::live::{News, ObjectName, SocketId};
use shardloom_sharding::ids::ShardId;
use tokio::sync::{Notify, Semaphore};

/// Followers that are woken at once. Between two such groups, calls get the thread.
const WOKEN_AT_ONCE: usize = 16;
/// Followers whose questions are asked again at once: a deploy has all of them asked.
const ASKED_AGAIN_MAX: usize = 64;

/// All that is followed here.
#[derive(Debug)]
pub struct Followed {
    /// One for each follower.
    pub places: Arc<Semaphore>,
    /// Turns to be asked again.
    pub again: Semaphore,
    /// Whether this node has been without a lease for so long that followers are better off elsewhere.
    pub is_cut_off: AtomicBool,
    feeds: Mutex<HashMap<ObjectName, Weak<Feed>>>,
    /// Feeds that want something of their owners.
    wanting: Line,
    /// Feeds whose followers are being woken.
    waking: Line,
    sockets: Mutex<HashSet<SocketId>>,
}

/// One object's feed.
#[derive(Debug)]
pub struct Feed {
    /// Whose it is.
    pub object: ObjectName,
    /// Wakes its followers, in the order in which they have begun to wait.
    pub more: Notify,
    chain: Mutex<Chain>,
    shard: Mutex<Option<ShardId>>,
    /// Whether it stands in [`Followed::wanting`], or its owner is being asked.
    is_wanting: AtomicBool,
    /// Followers that are still to be woken.
    asleep: AtomicUsize,
}

/// Feeds that wait for a task; each stands in it once at most.
#[derive(Debug, Default)]
struct Line {
    feeds: Mutex<VecDeque<Weak<Feed>>>,
    longer: Notify,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Line {
    fn add(&self, feed: &Arc<Feed>) {
        locked(&self.feeds).push_back(Arc::downgrade(feed));
        self.longer.notify_one();
    }

    fn next(&self) -> Option<Arc<Feed>> {
        let mut feeds = locked(&self.feeds);
        std::iter::from_fn(|| feeds.pop_front()).find_map(|feed| feed.upgrade())
    }
}

impl Feed {
    /// What is known of it.
    pub fn chain(&self) -> MutexGuard<'_, Chain> {
        locked(&self.chain)
    }

    /// Its shard, once a question has been answered.
    pub fn shard(&self) -> MutexGuard<'_, Option<ShardId>> {
        locked(&self.shard)
    }
}

impl Followed {
    /// Nothing yet, by at most so many followers.
    pub fn new(followers_max: u64) -> Followed {
        Followed {
            places: Arc::new(Semaphore::new(
                usize::try_from(followers_max).unwrap_or(Semaphore::MAX_PERMITS),
            )),
            again: Semaphore::new(ASKED_AGAIN_MAX),
            is_cut_off: AtomicBool::new(false),
            feeds: Mutex::default(),
            wanting: Line::default(),
            waking: Line::default(),
            sockets: Mutex::default(),
        }
    }

    /// The feed of an object. It is followed for as long as anybody keeps this.
    pub fn feed(&self, object: ObjectName) -> Arc<Feed> {
        let mut feeds = locked(&self.feeds);
        if let Some(feed) = feeds.get(&object).and_then(Weak::upgrade) {
            return feed;
        }
        let (more, chain, shard, is_wanting, asleep) = Default::default();
        let feed = Arc::new(Feed { object: object.clone(), more, chain, shard, is_wanting, asleep });
        feeds.insert(object, Arc::downgrade(&feed));
        feed
    }

    /// All feeds.
    pub fn feeds(&self) -> Vec<Arc<Feed>> {
        let mut feeds = locked(&self.feeds);
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.values().filter_map(Weak::upgrade).collect()
    }

    /// Takes what an owner tells.
    pub fn hear(&self, object: &ObjectName, news: News) {
        let Some(feed) = locked(&self.feeds).get(object).and_then(Weak::upgrade) else { return };
        feed.chain().hear(news);
        self.wake(&feed);
    }

    /// Has a feed's owner asked, if its chain wants anything.
    pub fn want(&self, feed: &Arc<Feed>) {
        if !feed.chain().wanted().is_empty() && !feed.is_wanting.swap(true, Ordering::SeqCst) {
            self.wanting.add(feed);
        }
    }

    /// Waits for feeds that want something. Each is to be given back by [`Followed::asked`].
    ///
    /// # Cancel safety
    /// None is lost.
    pub async fn wanting(&self) -> Vec<Arc<Feed>> {
        self.wanting.longer.notified().await;
        std::iter::from_fn(|| self.wanting.next()).collect()
    }

    /// Notes that a feed's owner was asked, with success or without.
    pub fn asked(&self, feed: &Arc<Feed>) {
        feed.is_wanting.store(false, Ordering::SeqCst);
        self.want(feed);
    }

    /// Has all followers of a feed look at it again.
    pub fn wake(&self, feed: &Arc<Feed>) {
        // Each follower keeps it, so this is at least their number.
        if feed.asleep.swap(Arc::strong_count(feed), Ordering::SeqCst) == 0 {
            self.waking.add(feed);
        }
    }

    /// Wakes followers for as long as the node runs: some of each feed in turn. Whoever is late gets several events at once.
    pub async fn keep_waking(&self) {
        let mut woken = 0;
        loop {
            let Some(feed) = self.waking.next() else {
                self.waking.longer.notified().await;
                continue;
            };
            let fewer = |asleep: usize| Some(asleep.saturating_sub(WOKEN_AT_ONCE));
            let asleep = feed.asleep.fetch_update(Ordering::SeqCst, Ordering::SeqCst, fewer).unwrap_or(0);
            if asleep > WOKEN_AT_ONCE {
                (0..WOKEN_AT_ONCE).for_each(|_| feed.more.notify_one());
                self.waking.add(&feed);
            } else {
                // Those who have waited longest are the rest; the others find nothing new.
                (0..asleep).for_each(|_| feed.more.notify_one());
            }
            woken += asleep.min(WOKEN_AT_ONCE);
            if woken >= WOKEN_AT_ONCE {
                woken = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    /// The sockets that are open here.
    pub fn sockets(&self) -> MutexGuard<'_, HashSet<SocketId>> {
        locked(&self.sockets)
    }
}
