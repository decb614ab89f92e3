//! The [`Turns`] of this node, as calls share them with whoever has timers fire.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use shardloom_objects::timers::{DUE, GIVEN_UP, due_row};
use shardloom_objects::turns::{Place, Turns};
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::Notify;

use super::places::Places;

/// What runs next, and where somebody should look.
#[derive(Debug)]
pub struct Agenda {
    turns: Mutex<Turns>,
    /// There is an earlier date than before.
    earlier: Notify,
    /// Where runs of timers may have been given up.
    pub given_up: Places,
}

impl Agenda {
    /// That of a node on which so many objects of a workload may be busy. Timers get half of that, so that
    /// after an outage they do not keep callers out.
    pub fn new(busy_objects_max: usize) -> Agenda {
        let turns = Mutex::new(Turns::new(busy_objects_max / 2));
        Agenda { turns, earlier: Notify::new(), given_up: Places::default() }
    }

    /// The turns. Calls that set timers wait meanwhile.
    pub fn turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes what a call has changed that is in the log.
    pub fn follow(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let place = || Place { shard, workload: Arc::from(workload) };
        let set = |kind| {
            changes.iter().filter(move |change| change.value.is_some() && change.key.first() == Some(&kind))
        };
        if set(GIVEN_UP).next().is_some() {
            self.given_up.note(place());
        }
        let Some(due) = set(DUE).filter_map(|change| Some(due_row(&change.key)?.0)).min() else { return };
        let mut turns = self.turns();
        let before = turns.next_date();
        turns.note(&place(), due);
        if turns.next_date() != before {
            self.earlier.notify_one();
        }
    }

    /// Completes when there is an earlier date than there was.
    pub async fn earlier(&self) {
        self.earlier.notified().await;
    }
}
