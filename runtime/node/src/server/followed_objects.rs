//! The objects that this node's clients follow: for each its [`Chain`], and who waits for more of it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use shardloom_objects::following::Chain;
use shardloom_protocol::live::{News, ObjectName, SocketId};
use shardloom_sharding::ids::ShardId;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Followers that are woken at once. Between two such groups, calls get the thread.
const WOKEN_AT_ONCE: usize = 16;
/// How long the next group waits for one of them: it may be stuck in a write.
const GROUP_WAIT_MAX: Duration = Duration::from_millis(2);
/// For how long followers are woken before the thread rests. Without that, it would look full to whoever
/// moves calls to the pool.
const BUSY_MAX: Duration = Duration::from_millis(5);
/// For how long it rests.
const REST: Duration = Duration::from_millis(1);
/// Followers whose questions are asked again at once: a deploy has all of them asked.
const ASKED_AGAIN_MAX: usize = 64;
/// Of these, followers of one object: it answers no more at once.
const OF_ONE_OBJECT_MAX: usize = 8;
/// How long such a question has its turn. One that takes longer waits for its object, and holds up no others.
const TURN_MAX: Duration = Duration::from_millis(100);

/// All that is followed here.
#[derive(Debug)]
pub struct Followed {
    /// One for each follower.
    pub places: Arc<Semaphore>,
    /// Turns to be asked again.
    again: Semaphore,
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
    waiting: Mutex<VecDeque<oneshot::Sender<Group>>>,
    /// Turns of its followers to be asked again.
    again: Semaphore,
    chain: Mutex<Chain>,
    shard: Mutex<Option<ShardId>>,
    /// Whether it stands in [`Followed::wanting`], or its owner is being asked.
    is_wanting: AtomicBool,
    /// Followers that are still to be woken.
    asleep: AtomicUsize,
}

/// Kept by each follower of a group until it runs. Followers may be on other threads than whoever wakes them.
type Group = mpsc::Sender<Infallible>;

/// A follower's place among those who wait for more of a feed.
#[derive(Debug, Default)]
pub struct Alarm(Option<oneshot::Receiver<Group>>);

impl Alarm {
    /// Has it ring for all that happens to the feed from here on.
    pub fn set(&mut self, feed: &Feed) {
        if !self.0.as_mut().is_some_and(|set| matches!(set.try_recv(), Err(TryRecvError::Empty))) {
            let (ring, set) = oneshot::channel();
            locked(&feed.waiting).push_back(ring);
            self.0 = Some(set);
        }
    }

    /// Waits until it rings.
    ///
    /// # Cancel safety
    /// It stays set.
    pub async fn rings(&mut self) {
        if let Some(set) = &mut self.0 {
            drop(set.await);
            self.0 = None;
        }
    }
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
    /// Lets go of what is old, and of the alarms of followers that have gone.
    pub fn age(&self) {
        self.chain().age();
        locked(&self.waiting).retain(|alarm| !alarm.is_closed());
    }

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
        let (waiting, chain, shard, is_wanting, asleep) = Default::default();
        let again = Semaphore::new(OF_ONE_OBJECT_MAX);
        let feed =
            Arc::new(Feed { object: object.clone(), waiting, again, chain, shard, is_wanting, asleep });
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

    /// Has the question of a feed's follower asked again, in its turn.
    pub async fn in_turn<T>(&self, feed: &Feed, question: impl Future<Output = T>) -> T {
        let (_of_object, of_node) = (feed.again.acquire().await, self.again.acquire().await);
        let mut question = pin!(question);
        let answer = timeout(TURN_MAX, &mut question).await;
        drop(of_node);
        match answer {
            Ok(answer) => answer,
            Err(_) => question.await,
        }
    }

    /// Has all followers of a feed look at it again.
    pub fn wake(&self, feed: &Arc<Feed>) {
        let waiting = locked(&feed.waiting);
        if !waiting.is_empty() && feed.asleep.swap(waiting.len(), Ordering::SeqCst) == 0 {
            self.waking.add(feed);
        }
    }

    /// Wakes followers for as long as the node runs: group by group, each when the one before has run. So
    /// calls never stand behind many of them. Whoever is late gets several events at once.
    pub async fn keep_waking(&self) {
        let mut busy_since = Instant::now();
        loop {
            let (group, mut has_run) = mpsc::channel(1);
            if self.wake_group(group) == 0 {
                self.waking.longer.notified().await;
                busy_since = Instant::now();
                continue;
            }
            let _ = timeout(GROUP_WAIT_MAX, has_run.recv()).await;
            if busy_since.elapsed() < BUSY_MAX {
                tokio::task::yield_now().await;
            } else {
                sleep(REST).await;
                busy_since = Instant::now();
            }
        }
    }

    /// Wakes some followers of each feed in turn, and says how many.
    fn wake_group(&self, group: Group) -> usize {
        let mut woken = 0;
        while woken < WOKEN_AT_ONCE
            && let Some(feed) = self.waking.next()
        {
            // First: the count changes with the queue.
            let (mut waiting, room) = (locked(&feed.waiting), WOKEN_AT_ONCE - woken);
            let fewer = |asleep: usize| Some(asleep.saturating_sub(room));
            let asleep = feed.asleep.fetch_update(Ordering::SeqCst, Ordering::SeqCst, fewer).unwrap_or(0);
            for alarm in std::iter::from_fn(|| waiting.pop_front()).take(asleep.min(room)) {
                drop(alarm.send(group.clone()));
                woken += 1;
            }
            if asleep > room {
                self.waking.add(&feed);
            }
        }
        woken
    }

    /// The sockets that are open here.
    pub fn sockets(&self) -> MutexGuard<'_, HashSet<SocketId>> {
        locked(&self.sockets)
    }
}
