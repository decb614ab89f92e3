//! Which messages of this node's shards wait to be delivered, and where some were given up that had arrived.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use shardloom_control::Level;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{Channel, GIVEN_UP};
use shardloom_objects::turns::Place;
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::Notify;

use super::places::Places;

/// What the level of formats must be: below it there are no messages.
pub const MESSAGES_SINCE: Level = Level(7);

/// From a workload on a shard of this node to one on a shard of any: messages arrive in the order in which they are sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Way {
    /// Where it begins.
    pub from: Place,
    /// The workload at its end.
    pub to: Arc<str>,
    /// The shard there.
    pub shard: ShardId,
}

/// What is known of that; it may be over.
#[derive(Debug, Default)]
pub struct Undelivered {
    ways: Mutex<Ways>,
    more: Notify,
    /// Where messages were given up that had arrived.
    pub given_up: Places,
    /// Where nothing arrives.
    held: Mutex<BTreeMap<Way, Hold>>,
}

/// Why messages stay with their sender.
#[derive(Debug)]
pub struct Hold {
    /// Since when none has arrived.
    pub since: Instant,
    /// What the last try has met.
    pub reason: String,
}

/// Each once, in the order in which they were noted.
#[derive(Debug, Default)]
struct Ways {
    order: VecDeque<Way>,
    known: HashSet<Way>,
}

impl Undelivered {
    fn ways(&self) -> MutexGuard<'_, Ways> {
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The ways on which nothing arrives.
    pub fn held(&self) -> MutexGuard<'_, BTreeMap<Way, Hold>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that messages may wait there.
    pub fn note(&self, way: Way) {
        let mut ways = self.ways();
        if ways.known.insert(way.clone()) {
            ways.order.push_back(way);
            drop(ways);
            self.more.notify_one();
        }
    }

    /// Takes the one that was noted first.
    pub fn take(&self) -> Option<Way> {
        let mut ways = self.ways();
        let way = ways.order.pop_front()?;
        ways.known.remove(&way);
        Some(way)
    }

    /// Completes when there is one more.
    pub async fn more(&self) {
        self.more.notified().await;
    }

    /// Notes why nothing arrives there.
    pub fn hold(&self, way: &Way, reason: String) {
        let mut held = self.held();
        let since = held.get(way).map_or_else(Instant::now, |hold| hold.since);
        held.insert(way.clone(), Hold { since, reason });
    }

    /// Notes what a call has changed that is in the log.
    pub fn follow(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let place = || Place { shard, workload: Arc::from(workload) };
        let mut last = None;
        for change in changes.iter().filter(|change| change.value.is_some()) {
            match change.key.first() {
                Some(&OUTBOX) => {
                    let Some((channel, _)) = Channel::of_row(&change.key) else { continue };
                    if last != Some(channel) {
                        last = Some(channel);
                        let (from, to) = (place(), Arc::from(channel.workload));
                        self.note(Way { from, to, shard: channel.shard });
                    }
                }
                Some(&GIVEN_UP) => self.given_up.note(place()),
                _ => {}
            }
        }
    }

    /// Forgets what belongs to shards that are others' by now.
    pub fn retain(&self, is_own: impl Fn(ShardId) -> bool) {
        let mut ways = self.ways();
        ways.order.retain(|way| is_own(way.from.shard));
        ways.known.retain(|way| is_own(way.from.shard));
        drop(ways);
        self.held().retain(|way, _| is_own(way.from.shard));
        self.given_up.retain(is_own);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn way(shard: u32) -> Way {
        let from = Place { shard: ShardId(shard), workload: Arc::from("w") };
        Way { from, to: Arc::from("w"), shard: ShardId(9) }
    }

    #[test]
    fn each_way_has_its_turn_once() {
        let undelivered = Undelivered::default();
        [3, 1, 3, 2].into_iter().for_each(|shard| undelivered.note(way(shard)));
        assert_eq!(undelivered.take(), Some(way(3)));
        undelivered.note(way(3));
        undelivered.retain(|shard| shard != ShardId(1));
        assert_eq!([(); 3].map(|()| undelivered.take()), [Some(way(2)), Some(way(3)), None]);
    }
}
