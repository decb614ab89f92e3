//! Simulates values with a TTL while their shard changes owners whose clocks differ. No call may see a value
//! after it expires or miss one before then, an expired value may not reappear, and no rows may remain at the
//! end. [`shardloom_objects::sweep`] determines what is written and what is visible.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_objects::expiry::ttl_row;
use shardloom_objects::expiry_index::{reschedule_sweep, with_expiry};
use shardloom_objects::object::{ObjectState, scope_writes};
use shardloom_objects::sweep::Sweep;
use shardloom_objects::timers::{EXPIRY_TIMER_NAME, TimerName, with_timer_index};
use shardloom_objects::unexpired::UnexpiredView;
use shardloom_objects::{StateView, Write};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::ShardLog;

/// The number of cluster members. Each has its own estimate of cluster time.
const MEMBERS: u64 = 3;
/// The maximum amount by which a member's time is ahead of the true time.
const SKEW_MS: u64 = 100;
/// The number of steps in a run.
const STEPS: usize = 200;
/// The number of keys, and the number of values that one sweep step removes.
const KEYS: u8 = 8;
const SWEEP_BATCH_SIZE: usize = 2;

struct ExpirySimulation {
    rules: RuleSet,
    scope: StateScope,
    log: ShardLog,
    /// The true time, and the amount by which the owner's time is ahead of it.
    now: u64,
    skew: u64,
    /// The expiry time of each value written. A value is its own index in this list.
    expires: Vec<u64>,
    /// Values that a caller has observed as expired.
    expired: BTreeSet<usize>,
}

/// Runs one seed.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let clocks: Vec<u64> = (0..MEMBERS).map(|_| random.range(0, SKEW_MS)).collect();
    let scope = if seed.is_multiple_of(2) { StateScope::Object } else { StateScope::Shard };
    let (log, expires, expired_keys) = (ShardLog::new(), Vec::new(), BTreeSet::new());
    let mut sim =
        ExpirySimulation { rules, scope, log, now: 0, skew: clocks[0], expires, expired: expired_keys };
    for step in 0..STEPS {
        sim.now += random.range(0, 20);
        let result = match random.range(0, 9) {
            0 | 1 => sim.set(&mut random),
            2..=4 => sim.read(),
            5 => sim.fire(),
            6 | 7 => {
                sim.log.commit_one();
                Ok(())
            }
            _ => {
                sim.log.change_owner(&mut random);
                sim.skew = clocks[random.range(0, MEMBERS - 1) as usize];
                Ok(())
            }
        };
        result.map_err(|violation| Violation(format!("step {step}: {}", violation.0)))?;
    }
    // With no more calls, the timer alone must remove the remaining values.
    sim.now += 1_000;
    for _ in 0..KEYS {
        sim.fire()?;
    }
    match sim.log.rows().0.keys().next() {
        // Without the rule, nothing is removed. That is not the violation that the rule exists to prevent.
        Some(row) if rules.is_enabled(Rule::ExpiryInLog) => {
            Err(Violation(format!("all has expired, and the row {row:?} is left")))
        }
        _ => Ok(()),
    }
}

impl ExpirySimulation {
    fn time(&self) -> u64 {
        self.now + self.skew
    }

    fn object(&self) -> &'static str {
        if self.scope == StateScope::Object { "ada" } else { "" }
    }

    fn write(&mut self, writes: Vec<Write>) -> Result<(), Violation> {
        let rows = self.log.rows();
        let batch = with_timer_index(rows, with_expiry(rows, writes)?)?;
        self.log.write(batch);
        Ok(())
    }

    /// Runs the sweep that precedes each call. Returns the time up to which values that are still stored
    /// count as expired.
    fn sweep(&mut self) -> Result<Option<u64>, Violation> {
        let sweep = Sweep::new(self.scope, self.object(), SWEEP_BATCH_SIZE);
        let step = sweep.step(self.rules, self.log.rows(), self.time())?;
        let gone_until = step.expiry_watermark;
        self.write(step.into_writes())?;
        Ok(gone_until)
    }

    /// Runs a call that writes several values with similar expiry times.
    fn set(&mut self, random: &mut Random) -> Result<(), Violation> {
        self.sweep()?;
        let (soonest, mut writes) = (self.time() + random.range(1, 60), Vec::new());
        for key in (random.range(0, u64::from(KEYS) - 1) as u8..KEYS).map(|key| [0, key]) {
            let time = soonest + random.range(0, 5);
            let bytes = |number: u64| Some(Bytes::copy_from_slice(&number.to_be_bytes()));
            writes.push(Write { key: Bytes::copy_from_slice(&key), value: bytes(self.expires.len() as u64) });
            writes.push(Write { key: ttl_row(&key), value: bytes(time) });
            self.expires.push(time);
        }
        self.write(scope_writes(self.scope, self.object(), writes))
    }

    /// Runs a call that reads all values.
    fn read(&mut self) -> Result<(), Violation> {
        let stored_values = self.values(None)?;
        let gone_until = self.sweep()?;
        let visible_values = self.values(gone_until)?;
        // The reply waits until all writes that it depends on are committed.
        self.log.commit_all();
        for value in stored_values {
            let expires = self.expires[value];
            let problem = match visible_values.contains(&value) {
                true if self.expired.contains(&value) => "was gone, and is back",
                true if expires + SKEW_MS < self.time() => "is seen after its time",
                false if expires > self.now + SKEW_MS => "is gone before its time",
                true => continue,
                false => {
                    self.expired.insert(value);
                    continue;
                }
            };
            return Err(Violation(format!("value {value} {problem}")));
        }
        Ok(())
    }

    fn values(&self, gone_until: Option<u64>) -> Result<BTreeSet<usize>, Violation> {
        let mut view: Arc<dyn StateView> = Arc::new(self.log.rows().clone());
        if let Some(until) = gone_until {
            view = Arc::new(UnexpiredView::new(view, until));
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

    /// Fires the object's timer if it is due.
    fn fire(&mut self) -> Result<(), Violation> {
        let alarm = TimerName { key: self.object(), name: EXPIRY_TIMER_NAME }.read(self.log.rows())?;
        if alarm.is_some_and(|alarm| alarm.fires(self.rules, EXPIRY_TIMER_NAME, self.time())) {
            self.sweep()?;
            self.write(vec![reschedule_sweep(self.log.rows(), self.object())?])?;
        }
        Ok(())
    }
}
