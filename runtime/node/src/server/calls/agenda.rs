//! When this node has to look for due timers: of each workload on each of its shards the next date, and not every timer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use shardloom_objects::timers::{DUE, GIVEN_UP, due_row};
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::Notify;

use super::places::{Place, Places};

/// The next dates, and where somebody should look.
#[derive(Debug, Default)]
pub struct Agenda {
    dates: Mutex<Dates>,
    /// There is an earlier date than before.
    earlier: Notify,
    /// Where runs of timers were given up, as far as this node knows; it may be over.
    pub given_up: Places,
}

#[derive(Debug, Default)]
struct Dates {
    of: BTreeMap<Place, Date>,
    order: BTreeSet<(u64, Place)>,
}

/// When to look at a place, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// When a timer may be due.
    pub look: u64,
    /// No timer there is due before this. Rows of those that have fired stay in the database until it is flushed, and a
    /// look passes over them.
    pub first: u64,
}

impl Agenda {
    fn dates(&self) -> MutexGuard<'_, Dates> {
        self.dates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a timer is due then, or may be.
    pub fn note(&self, place: Place, due: u64) {
        self.note_date(place, Date { look: due, first: due });
    }

    /// Notes when to look at a place, and from where on.
    pub fn note_date(&self, place: Place, date: Date) {
        let mut dates = self.dates();
        let known = dates.of.get(&place).copied();
        let first = known.map_or(date.first, |known| known.first.min(date.first));
        let look = known.map_or(date.look, |known| known.look.min(date.look));
        dates.of.insert(place.clone(), Date { look, first });
        match known {
            Some(known) if known.look == look => return,
            Some(known) => drop(dates.order.remove(&(known.look, place.clone()))),
            None => {}
        }
        let is_first = dates.order.first().is_none_or(|(first, _)| look < *first);
        dates.order.insert((look, place));
        drop(dates);
        if is_first {
            self.earlier.notify_one();
        }
    }

    /// Notes what a call has changed that is in the log.
    pub fn follow(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let place = || Place { shard, workload: Arc::from(workload) };
        for change in changes.iter().filter(|change| change.value.is_some()) {
            match change.key.first() {
                Some(&DUE) => {
                    if let Some((due, _)) = due_row(&change.key) {
                        self.note(place(), due);
                    }
                }
                Some(&GIVEN_UP) => self.given_up.note(place()),
                _ => {}
            }
        }
    }

    /// Takes a place where a timer may be due by now, and says from when on.
    pub fn take(&self, now: u64) -> Option<(Place, u64)> {
        let mut dates = self.dates();
        if dates.order.first()?.0 > now {
            return None;
        }
        let (look, place) = dates.order.pop_first()?;
        let first = dates.of.remove(&place).map_or(look, |date| date.first);
        Some((place, first))
    }

    /// The next date.
    pub fn next(&self) -> Option<u64> {
        self.dates().order.first().map(|(due, _)| *due)
    }

    /// Completes when there is an earlier date than there was.
    pub async fn earlier(&self) {
        self.earlier.notified().await;
    }

    /// Forgets what belongs to shards that are others' by now.
    pub fn retain(&self, is_own: impl Fn(ShardId) -> bool) {
        let mut dates = self.dates();
        dates.of.retain(|place, _| is_own(place.shard));
        dates.order.retain(|(_, place)| is_own(place.shard));
        drop(dates);
        self.given_up.retain(is_own);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(shard: u32) -> Place {
        Place { shard: ShardId(shard), workload: Arc::from("w") }
    }

    #[test]
    fn each_place_has_its_next_date_alone() {
        let agenda = Agenda::default();
        for (shard, due) in [(1, 50), (2, 30), (1, 40), (1, 60)] {
            agenda.note(place(shard), due);
        }
        assert_eq!((agenda.next(), agenda.take(29)), (Some(30), None));
        assert_eq!(
            [agenda.take(100), agenda.take(100), agenda.take(100)],
            [Some((place(2), 30)), Some((place(1), 40)), None]
        );
    }

    #[test]
    fn a_place_that_is_looked_at_later_is_looked_at_from_the_earliest_date() {
        let agenda = Agenda::default();
        agenda.note_date(place(1), Date { look: 90, first: 20 });
        agenda.note(place(1), 60);
        assert_eq!((agenda.next(), agenda.take(60), agenda.take(99)), (Some(60), Some((place(1), 20)), None));
        agenda.note(place(1), 60);
        agenda.note_date(place(1), Date { look: 90, first: 20 });
        assert_eq!((agenda.take(59), agenda.take(60)), (None, Some((place(1), 20))));
    }

    #[test]
    fn what_is_of_shards_of_others_is_forgotten() {
        let agenda = Agenda::default();
        for shard in [1, 2] {
            agenda.note(place(shard), 1);
            agenda.given_up.note(place(shard));
        }
        agenda.retain(|shard| shard == ShardId(2));
        assert_eq!(agenda.given_up.confirmed(|_| true), [place(2)].into());
        assert_eq!([agenda.take(9), agenda.take(9)], [Some((place(2), 1)), None]);
        assert!(
            agenda.given_up.confirmed(|_| false).is_empty() && agenda.given_up.confirmed(|_| true).is_empty()
        );
    }
}
