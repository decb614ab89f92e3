//! Which nodes have followers of the objects that this node owns, and the news for them that waits for its
//! commit.
//!
//! None of it is needed to be right: a node asks again every few seconds for all that it follows.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use shardloom_protocol::live::{News, ObjectName};
use shardloom_sharding::ids::{Epoch, NodeId, Position, ShardId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

/// How long a node gets news after it has asked last: it may miss some of its turns.
const HEARD_FOR: Duration = Duration::from_secs(30);
/// Bytes of news that wait for their commit. Hints get half of it.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// What one piece of news takes beside its texts.
pub const NEWS_BYTES_MORE: usize = 256;

/// Who follows what.
#[derive(Debug)]
pub struct Audience {
    /// When each node has asked last.
    nodes: Mutex<HashMap<ObjectName, BTreeMap<NodeId, Instant>>>,
    room: Arc<Semaphore>,
    sender: mpsc::Sender<Waiting>,
    /// For the one task that tells the nodes.
    pub waiting: tokio::sync::Mutex<mpsc::Receiver<Waiting>>,
}

/// The commit that news waits for.
#[derive(Debug)]
pub struct Commit {
    /// The shard, and its epoch.
    pub at: (ShardId, Epoch),
    /// Up to where its log is to be committed.
    pub upto: Position,
    /// Up to where it is.
    pub committed: watch::Receiver<Position>,
}

/// News that may not leave yet.
#[derive(Debug)]
pub struct Waiting {
    /// Whose it is.
    pub object: ObjectName,
    /// What it says.
    pub news: News,
    /// When it may leave.
    pub commit: Commit,
    _room: OwnedSemaphorePermit,
}

impl Default for Audience {
    fn default() -> Audience {
        let (sender, waiting) = mpsc::channel(WAITING_BYTES_MAX / NEWS_BYTES_MORE);
        let room = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        Audience { nodes: Mutex::default(), room, sender, waiting: waiting.into() }
    }
}

impl Audience {
    fn all(&self) -> MutexGuard<'_, HashMap<ObjectName, BTreeMap<NodeId, Instant>>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a node follows an object.
    pub fn join(&self, object: ObjectName, node: NodeId) {
        self.all().entry(object).or_default().insert(node, Instant::now());
    }

    /// The nodes that follow an object.
    pub fn of(&self, object: &ObjectName) -> Vec<NodeId> {
        self.all().get(object).map_or_else(Vec::new, |nodes| nodes.keys().copied().collect())
    }

    /// Forgets the nodes that have not asked for long.
    pub fn forget_silent(&self) {
        let now = Instant::now();
        self.all().retain(|_, nodes| {
            nodes.retain(|_, asked| now.duration_since(*asked) < HEARD_FOR);
            !nodes.is_empty()
        });
    }

    /// Has these nodes told news after a commit, and behind all earlier news of the shard. Without room it is
    /// dropped.
    pub fn tell(&self, object: ObjectName, news: News, commit: Commit) {
        let is_crowded =
            matches!(news, News::Hint(_)) && self.room.available_permits() < WAITING_BYTES_MAX / 2;
        if is_crowded || !self.all().contains_key(&object) {
            return;
        }
        let bytes = (news.bytes() + object.key.len() + NEWS_BYTES_MORE) as u32;
        if let Ok(_room) = Arc::clone(&self.room).try_acquire_many_owned(bytes) {
            let _ = self.sender.try_send(Waiting { object, news, commit, _room });
        }
    }
}
