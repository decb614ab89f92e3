//! What a timer, or a message that has arrived, waits for: it follows from its row, and from how its place fares.

use shardloom_protocol::waits::Wait;
use shardloom_sharding::timers::Schedule;

/// What holds for all rows of a workload on a shard that is served.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    /// Whether the workload is paused.
    pub is_paused: bool,
    /// Whether the disk of the shard's owner is full.
    pub is_full: bool,
    /// The cluster's time, if it is known.
    pub now: Option<u64>,
}

/// Where a message stands among those for its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is the oldest, and was not tried yet.
    First,
    /// It is the oldest, and its last try has failed.
    Failed,
    /// An older one waits.
    Behind,
    /// It was given up.
    GivenUp,
}

impl Circumstances {
    /// What a timer waits for.
    pub fn of_timer(self, schedule: &Schedule) -> Wait {
        self.first(match (schedule.due, self.now) {
            (None, _) => Wait::Person,
            (Some(due), Some(now)) if due > now => Wait::Date,
            _ => Wait::Turn,
        })
    }

    /// What a message waits for.
    pub fn of_message(self, standing: Standing) -> Wait {
        self.first(match standing {
            Standing::GivenUp => Wait::Person,
            Standing::Failed => Wait::Date,
            Standing::Behind => Wait::Older,
            Standing::First => Wait::Turn,
        })
    }

    fn first(self, own: Wait) -> Wait {
        let shared =
            [(self.is_paused, Wait::Person), (self.is_full, Wait::Room), (self.now.is_none(), Wait::Time)];
        shared.into_iter().filter(|(holds, _)| *holds).map(|(_, wait)| wait).fold(own, Wait::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINE: Circumstances = Circumstances { is_paused: false, is_full: false, now: Some(10) };

    #[test]
    fn the_first_reason_that_holds_is_told() {
        let timers = [None, Some(11), Some(10)].map(|due| Schedule { due, ..Schedule::once(0) });
        let of = |place: Circumstances| timers.map(|timer| place.of_timer(&timer).name());
        assert_eq!(of(FINE), ["person", "date", "turn"]);
        assert_eq!(of(Circumstances { is_full: true, ..FINE }), ["person", "date", "room"]);
        assert_eq!(of(Circumstances { now: None, ..FINE }), ["person", "time", "time"]);
        assert_eq!(of(Circumstances { is_paused: true, is_full: true, now: None }), ["person"; 3]);
    }
}
