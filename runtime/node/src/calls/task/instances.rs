//! Instances of workloads whose keys are objects. Each runs for whichever object is called next, on any shard
//! of the node: so what runs at once takes memory, not how many objects and shards there are.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::instances::{Fits, Memory};
use shardloom_sharding::protocol::rules::AllRules;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::view::Edition;

/// How long an instance rests before it goes: longer than the pauses of a workload that is in use.
const RESTS_MAX: Duration = Duration::from_secs(60);

/// The instances of this node that rest between two calls, by workload, and turns for those that run.
#[derive(Debug)]
pub struct Instances<I> {
    busy_max: usize,
    workloads: Mutex<HashMap<String, Kept<I>>>,
}

#[derive(Debug)]
struct Kept<I> {
    turns: Arc<Semaphore>,
    /// Those of questions: calls that have all the others may be waiting for one (rule 39).
    questions: Arc<Semaphore>,
    /// The one that was used last is at the end.
    resting: VecDeque<Resting<I>>,
}

#[derive(Debug)]
struct Resting<I> {
    instance: I,
    edition: Edition,
    seen: Seen,
    since: Instant,
}

/// What an instance may remember: the state of a shard, up to here.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The shard, and its epoch.
    pub at: (ShardId, Epoch),
    /// The newest write.
    pub upto: Position,
    /// Up to where that shard's log is committed.
    pub committed: watch::Receiver<Position>,
}

impl Seen {
    fn fits(&self, at: (ShardId, Epoch)) -> Fits {
        // Before the position: what is committed in between counts.
        let is_over = self.committed.has_changed().is_err();
        let is_committed = *self.committed.borrow() >= self.upto;
        Memory { of: self.at, is_committed, is_over }.fits(AllRules, at)
    }
}

impl<I> Instances<I> {
    /// None yet. So many calls of a workload run at once.
    pub fn new(busy_max: usize) -> Instances<I> {
        Instances { busy_max, workloads: Mutex::default() }
    }

    fn workloads(&self) -> MutexGuard<'_, HashMap<String, Kept<I>>> {
        self.workloads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until one more object of the workload may be busy; those that wait are served in their order.
    ///
    /// # Cancel safety
    /// The place among those that wait is lost.
    pub async fn turn(&self, workload: &str) -> Option<OwnedSemaphorePermit> {
        self.turn_among(workload, |kept| &kept.turns).await
    }

    /// The same for a question.
    ///
    /// # Cancel safety
    /// As [`Instances::turn`].
    pub async fn turn_to_answer(&self, workload: &str) -> Option<OwnedSemaphorePermit> {
        self.turn_among(workload, |kept| &kept.questions).await
    }

    async fn turn_among(
        &self,
        workload: &str,
        of: fn(&Kept<I>) -> &Arc<Semaphore>,
    ) -> Option<OwnedSemaphorePermit> {
        let turns = {
            let mut workloads = self.workloads();
            match workloads.get(workload) {
                Some(kept) => Arc::clone(of(kept)),
                None => {
                    let [turns, questions] = [(); 2].map(|()| Arc::new(Semaphore::new(self.busy_max)));
                    let kept = Kept { turns, questions, resting: VecDeque::new() };
                    Arc::clone(of(workloads.entry(workload.to_owned()).or_insert(kept)))
                }
            }
        };
        // They are never closed.
        turns.acquire_owned().await.ok()
    }

    /// An instance of this version that may run on that shard.
    pub fn take(&self, workload: &str, edition: Edition, at: (ShardId, Epoch)) -> Option<I> {
        let mut gone = Vec::new();
        let mut workloads = self.workloads();
        let resting = &mut workloads.get_mut(workload)?.resting;
        let mut found = None;
        for index in (0..resting.len()).rev() {
            match resting[index].seen.fits(at) {
                Fits::Yes if resting[index].edition == edition => {
                    found = resting.remove(index);
                    break;
                }
                Fits::Never => gone.extend(resting.remove(index)),
                Fits::Yes | Fits::NotYet => {}
            }
        }
        // To drop an instance takes a while.
        drop(workloads);
        drop(gone);
        found.map(|found| found.instance)
    }

    /// Keeps an instance until it is needed again.
    pub fn keep(&self, workload: &str, edition: Edition, instance: I, seen: Seen) {
        let resting = Resting { instance, edition, seen, since: Instant::now() };
        if let Some(kept) = self.workloads().get_mut(workload) {
            kept.resting.push_back(resting);
        }
    }

    /// How many rest.
    pub fn resting(&self) -> usize {
        self.workloads().values().map(|kept| kept.resting.len()).sum()
    }

    /// Lets go of those that have rested for long, and of all of workloads that are gone; says how many.
    pub fn follow(&self, is_deployed: impl Fn(&str) -> bool) -> usize {
        let mut gone = Vec::new();
        self.workloads().retain(|workload, kept| {
            let stays = is_deployed(workload);
            let old = kept.resting.partition_point(|resting| resting.since.elapsed() >= RESTS_MAX);
            gone.extend(kept.resting.drain(..if stays { old } else { kept.resting.len() }));
            // Whoever runs, or waits, has the turns in hand.
            stays || Arc::strong_count(&kept.turns) > 1 || Arc::strong_count(&kept.questions) > 1
        });
        gone.len()
    }

    /// Lets go of this part of those that rest, of each workload those that were not used for longest; says
    /// how many.
    pub fn evict(&self, part: usize) -> usize {
        let mut gone = Vec::new();
        for kept in self.workloads().values_mut() {
            let evicted = kept.resting.len().div_ceil(part);
            gone.extend(kept.resting.drain(..evicted));
        }
        gone.len()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const HERE: (ShardId, Epoch) = (ShardId(1), Epoch(5));
    const NEXT_EPOCH: (ShardId, Epoch) = (ShardId(1), Epoch(6));
    const ELSEWHERE: (ShardId, Epoch) = (ShardId(2), Epoch(5));

    fn of(version: u64) -> Edition {
        Edition { version, deployed: 0, secrets: 0 }
    }

    fn keep(instances: &Instances<char>, instance: char, upto: u64, log: &watch::Sender<Position>) {
        let seen = Seen { at: HERE, upto: Position(upto), committed: log.subscribe() };
        instances.keep("w", of(1), instance, seen);
    }

    #[tokio::test]
    async fn an_instance_goes_to_another_shard_once_all_that_it_has_seen_is_committed() {
        let (instances, log) = (Instances::new(2), watch::Sender::new(Position(6)));
        drop(instances.turn("w").await);
        keep(&instances, 'a', 7, &log);
        assert_eq!(instances.take("w", of(1), ELSEWHERE), None);
        assert_eq!(instances.take("w", of(1), NEXT_EPOCH), None);
        assert_eq!(instances.take("w", of(1), HERE), Some('a'), "replies here wait for the same");
        keep(&instances, 'a', 7, &log);
        log.send_replace(Position(7));
        assert_eq!(instances.take("w", of(2), ELSEWHERE), None, "it is of another version");
        assert_eq!(instances.take("w", of(1), ELSEWHERE), Some('a'));
        keep(&instances, 'a', 7, &log);
        keep(&instances, 'b', 8, &log);
        drop(log);
        assert_eq!(
            instances.take("w", of(1), NEXT_EPOCH),
            Some('a'),
            "what it has seen was committed before"
        );
        assert_eq!(
            (instances.take("w", of(1), NEXT_EPOCH), instances.resting()),
            (None, 0),
            "what b has seen never was"
        );
    }

    #[tokio::test]
    async fn objects_that_wait_are_served_in_their_order() {
        let instances = Instances::<char>::new(1);
        let first = instances.turn("w").await;
        let (mut second, mut third) = (Box::pin(instances.turn("w")), Box::pin(instances.turn("w")));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        assert!(instances.turn("another").now_or_never().is_some());
        drop(first);
        assert!((&mut third).now_or_never().is_none());
        drop((&mut second).now_or_never());
        assert!(third.now_or_never().is_some());
    }

    #[tokio::test]
    async fn instances_of_a_workload_that_is_gone_go_and_those_unused_for_longest_make_room() {
        let (instances, log) = (Instances::new(1), watch::Sender::new(Position(0)));
        let turn = instances.turn("w").await;
        for instance in ['a', 'b', 'c'] {
            keep(&instances, instance, 0, &log);
        }
        assert_eq!((instances.follow(|_| true), instances.evict(3)), (0, 1));
        assert_eq!(instances.take("w", of(1), HERE), Some('c'));
        assert_eq!((instances.follow(|_| false), instances.resting()), (1, 0));
        assert!(instances.turn("w").now_or_never().is_none(), "its call is under way");
        drop(turn);
    }
}
