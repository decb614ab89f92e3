//! Values that expire, while their shard changes its owner and the clocks of owners differ. No call sees a value after its
//! time or misses one before, none that was gone comes back, and in the end nothing is left. What is written and seen is
//! decided by [`shardloom_objects::sweep`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_objects::expiring::{next_alarm, with_expiry};
use shardloom_objects::expiry::of_value;
use shardloom_objects::object::{ObjectState, placed};
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::{EXPIRING, TimerName, with_index};
use shardloom_objects::unexpired::Unexpired;
use shardloom_objects::{StateView, Write};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::ShardLog;

/// Members of the cluster, each with what it takes for the cluster's time.
const MEMBERS: u64 = 3;
/// By how many milliseconds these are ahead of the true time at most.
const SKEW_MS: u64 = 100;
/// Things that happen in a run.
const STEPS: usize = 200;
/// Keys of values, and how many of them one step of a sweep removes.
const KEYS: u8 = 8;
const SWEPT_AT_ONCE: usize = 2;

struct Run {
    rules: Without,
    scope: StateScope,
    log: ShardLog,
    /// The true time, and by how much the owner's is ahead.
    now: u64,
    ahead: u64,
    /// When each value expires that was written: a value is its number in here.
    expires: Vec<u64>,
    /// Values that a caller was told to be gone.
    gone: BTreeSet<usize>,
}

/// Runs one seed.
///
/// # Errors
/// One of these promises is broken.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let clocks: Vec<u64> = (0..MEMBERS).map(|_| random.range(0, SKEW_MS)).collect();
    let scope = if seed.is_multiple_of(2) { StateScope::Object } else { StateScope::Shard };
    let (log, expires, gone) = (ShardLog::new(), Vec::new(), BTreeSet::new());
    let mut run = Run { rules, scope, log, now: 0, ahead: clocks[0], expires, gone };
    for step in 0..STEPS {
        run.now += random.range(0, 20);
        let done = match random.range(0, 9) {
            0 | 1 => run.set(&mut random),
            2..=4 => run.read(),
            5 => run.fire(),
            6 | 7 => {
                run.log.commit_one();
                Ok(())
            }
            _ => {
                run.log.change_owner(&mut random);
                run.ahead = clocks[random.range(0, MEMBERS - 1) as usize];
                Ok(())
            }
        };
        done.map_err(|wrong| Violation(format!("step {step}: {}", wrong.0)))?;
    }
    // Without calls, the timer alone has to remove the rest.
    run.now += 1_000;
    for _ in 0..KEYS {
        run.fire()?;
    }
    match run.log.rows().0.keys().next() {
        // Without the rule nothing is removed: that is not what it is for.
        Some(row) if rules.holds(Rule::ExpiryInLog) => {
            Err(Violation(format!("all has expired, and the row {row:?} is left")))
        }
        _ => Ok(()),
    }
}

impl Run {
    fn time(&self) -> u64 {
        self.now + self.ahead
    }

    fn object(&self) -> &'static str {
        if self.scope == StateScope::Object { "ada" } else { "" }
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<(), Violation> {
        let rows = self.log.rows();
        let batch = with_index(rows, with_expiry(rows, writes)?)?;
        self.log.write(batch);
        Ok(())
    }

    /// What comes before each call. Says up to when values are gone that are still there.
    fn sweep(&mut self) -> Result<Option<u64>, Violation> {
        let sweep = Sweep::new(self.scope, self.object(), SWEPT_AT_ONCE);
        let step = sweep.step(self.rules, self.log.rows(), self.time())?;
        let gone_until = step.gone_until;
        self.write(step.into_writes())?;
        Ok(gone_until)
    }

    /// A call writes some values that expire at about the same time.
    fn set(&mut self, random: &mut Random) -> Result<(), Violation> {
        self.sweep()?;
        let (soonest, mut writes) = (self.time() + random.range(1, 60), Vec::new());
        for key in (random.range(0, u64::from(KEYS) - 1) as u8..KEYS).map(|key| [0, key]) {
            let time = soonest + random.range(0, 5);
            let bytes = |number: u64| Some(Bytes::copy_from_slice(&number.to_be_bytes()));
            writes.push(Write { key: Bytes::copy_from_slice(&key), value: bytes(self.expires.len() as u64) });
            writes.push(Write { key: of_value(&key), value: bytes(time) });
            self.expires.push(time);
        }
        self.write(placed(self.scope, self.object(), writes))
    }

    /// A call reads all values.
    fn read(&mut self) -> Result<(), Violation> {
        let there = self.values(None)?;
        let gone_until = self.sweep()?;
        let seen = self.values(gone_until)?;
        // The reply waits for all that it rests on.
        self.log.commit_all();
        for value in there {
            let expires = self.expires[value];
            let wrong = match seen.contains(&value) {
                true if self.gone.contains(&value) => "was gone, and is back",
                true if expires + SKEW_MS < self.time() => "is seen after its time",
                false if expires > self.now + SKEW_MS => "is gone before its time",
                true => continue,
                false => {
                    self.gone.insert(value);
                    continue;
                }
            };
            return Err(Violation(format!("value {value} {wrong}")));
        }
        Ok(())
    }

    fn values(&self, gone_until: Option<u64>) -> Result<BTreeSet<usize>, Violation> {
        let mut view: Arc<dyn StateView> = Arc::new(self.log.rows().clone());
        if let Some(until) = gone_until {
            view = Arc::new(Unexpired::new(view, until));
        }
        if self.scope == StateScope::Object {
            view = Arc::new(ObjectState::new(view, self.object()));
        }
        let rows = view.scan(&[0], Some(&[1]), usize::MAX, usize::MAX)?;
        Ok(rows
            .iter()
            .filter_map(|(_, value)| Some(u64::from_be_bytes(*value.first_chunk()?) as usize))
            .collect())
    }

    /// The object's timer fires, if it is due.
    fn fire(&mut self) -> Result<(), Violation> {
        let alarm = TimerName { key: self.object(), name: EXPIRING }.read(self.log.rows())?;
        if alarm.is_some_and(|alarm| alarm.fires(self.rules, EXPIRING, self.time())) {
            self.sweep()?;
            self.write(vec![next_alarm(self.log.rows(), self.object())?])?;
        }
        Ok(())
    }
}
