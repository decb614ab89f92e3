//! The deliberate bug `Mutation::TimerRefire`: a timer's row is deleted some time after its run, and a new
//! owner does not know about that run.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use shardloom_objects::timers::Timer;
use shardloom_sharding::ids::Epoch;

const DELETE_AFTER_MS: u64 = 1_000;

type RetainedRow = (Epoch, Option<u64>, Vec<u8>);

static FIRED: Mutex<BTreeSet<RetainedRow>> = Mutex::new(BTreeSet::new());

pub(super) fn retain(timer: &Timer, epoch: Epoch, now: u64) -> Timer {
    let timer = timer.clone().due_now(now + DELETE_AFTER_MS);
    FIRED.lock().insert(identify(&timer, epoch));
    timer
}

pub(super) fn has_fired(timer: &Timer, epoch: Epoch) -> bool {
    FIRED.lock().contains(&identify(timer, epoch))
}

fn identify(timer: &Timer, epoch: Epoch) -> RetainedRow {
    (epoch, timer.schedule.due, timer.body.to_vec())
}
