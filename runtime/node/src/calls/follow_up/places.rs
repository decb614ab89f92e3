//! Sets of places where something is to be looked for.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use shardloom_objects::turns::Place;
use shardloom_sharding::ids::ShardId;

/// Places where something may be.
#[derive(Debug, Default)]
pub struct Places {
    /// Each with the number of its last note.
    set: Mutex<BTreeMap<Place, u64>>,
    notes: AtomicU64,
}

impl Places {
    fn set(&self) -> MutexGuard<'_, BTreeMap<Place, u64>> {
        self.set.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that it may be there.
    pub fn note(&self, place: Place) {
        self.set().insert(place, self.notes.fetch_add(1, Ordering::Relaxed));
    }

    /// Forgets those on shards that are others' by now.
    pub fn retain(&self, is_own: impl Fn(ShardId) -> bool) {
        self.set().retain(|place, _| is_own(place.shard));
    }

    /// Adds up by workload what `count` finds. A place where it finds nothing is forgotten; one where it
    /// cannot tell is not.
    pub fn count(&self, count: impl Fn(&Place) -> Option<usize>) -> BTreeMap<String, u64> {
        let (places, mut sums) = (self.set().clone(), BTreeMap::new());
        for (place, note) in places {
            match count(&place) {
                Some(0) => {
                    let mut set = self.set();
                    // What is noted meanwhile stays.
                    if set.get(&place) == Some(&note) {
                        set.remove(&place);
                    }
                }
                Some(found) => *sums.entry(place.workload.to_string()).or_default() += found as u64,
                None => {}
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_forgotten_only_once_nothing_is_found_there() {
        let places = Places::default();
        let found = || places.count(|_| Some(2)).get("w").copied();
        places.note(Place { shard: ShardId(1), workload: "w".into() });
        places.count(|_| {
            assert_eq!(found(), Some(2), "for another who asks at the same time");
            None
        });
        places.count(|place| {
            places.note(place.clone());
            Some(0)
        });
        assert_eq!(found(), Some(2));
        places.count(|_| Some(0));
        assert_eq!(found(), None);
    }
}
