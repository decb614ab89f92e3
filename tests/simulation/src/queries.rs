//! Simulates two objects on two shards whose calls query each other while the shards change owners. No reply
//! may reflect a partial or lost call, and every call must eventually finish.
//!
//! [`shardloom_objects::queries`] determines when a reply is released. An object's lock and the permits for
//! calls and queries belong to the node, so they are modelled here.

use shardloom_objects::Write;
use shardloom_objects::queries::reply_gate;
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::{ShardLog, append_number, read_list};

/// The number of steps in a run.
const STEPS: usize = 300;
/// Each call appends its number to both rows.
const ROWS: [&str; 2] = ["here", "there"];

/// The progress of an object's call. Each call queries the other object before it writes.
#[derive(Clone, Default)]
enum CallPhase {
    #[default]
    None,
    /// The query is queued at the other object.
    Querying,
    /// The query has read the first row.
    Reading(Vec<u64>),
    /// The reply is waiting for a commit.
    Answered(Vec<u64>, Position),
    /// The call's batch is waiting to be appended to the log.
    Writing,
}

struct QuerySimulation {
    rules: RuleSet,
    logs: [ShardLog; 2],
    calls: [CallPhase; 2],
    /// The last reply from each object.
    replies: [Vec<u64>; 2],
    last_number: u64,
}

/// Runs one seed.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let (mut random, (calls, replies)) = (Random::new(seed), Default::default());
    let mut sim =
        QuerySimulation { rules, logs: [ShardLog::new(), ShardLog::new()], calls, replies, last_number: 0 };
    for step in 0..STEPS {
        let object = random.range(0, 1) as usize;
        match random.range(0, 11) {
            0 | 1 if matches!(sim.calls[object], CallPhase::None) => sim.calls[object] = CallPhase::Querying,
            2 | 3 => sim.logs[object].commit_one(),
            4 => sim.change_owner(object, &mut random),
            _ => sim
                .advance_call(object)
                .map_err(|violation| Violation(format!("step {step}: {}", violation.0)))?,
        }
        if !read_list(sim.logs[object].rows(), ROWS[0]).starts_with(&sim.replies[object]) {
            return Err(Violation(format!("step {step}: an answer rests on a write that is lost")));
        }
    }
    for object in [0, 1].repeat(10) {
        sim.logs[1 - object].commit_all();
        sim.advance_call(object)?;
    }
    match sim.calls {
        [CallPhase::None, CallPhase::None] => Ok(()),
        _ => Err(Violation("two objects that ask each other stand still".into())),
    }
}

impl QuerySimulation {
    /// Advances an object's call by one step, if it is ready.
    fn advance_call(&mut self, object: usize) -> Result<(), Violation> {
        let (other_object, is_enabled) = (1 - object, |rule| self.rules.is_enabled(rule));
        let other_log = &self.logs[other_object];
        self.calls[object] = match (self.calls[object].clone(), &self.calls[other_object]) {
            (CallPhase::Querying, other_phase)
                if is_enabled(Rule::AsksWaitForNoCall) || matches!(other_phase, CallPhase::None) =>
            {
                CallPhase::Reading(read_list(other_log.rows(), ROWS[0]))
            }
            (CallPhase::Reading(first), _) if first != read_list(other_log.rows(), ROWS[1]) => {
                return Err(Violation("a question has seen half a call".into()));
            }
            (CallPhase::Reading(reply), _) => {
                CallPhase::Answered(reply, reply_gate(self.rules, other_log.last()))
            }
            (CallPhase::Answered(reply, gate_position), _) if gate_position <= other_log.committed() => {
                self.replies[other_object] = reply;
                CallPhase::Writing
            }
            (CallPhase::Writing, other_phase)
                if !matches!(other_phase, CallPhase::Reading(_)) || !is_enabled(Rule::WholeCalls) =>
            {
                self.last_number += 1;
                let log = &mut self.logs[object];
                let batch: Vec<Write> =
                    ROWS.iter().map(|row| append_number(log.rows(), row, self.last_number)).collect();
                log.write(batch);
                CallPhase::None
            }
            (call, _) => call,
        };
        Ok(())
    }

    /// Changes an object's owner. Its call ends with the epoch, and any query to it is retried.
    fn change_owner(&mut self, object: usize, random: &mut Random) {
        self.logs[object].change_owner(random);
        self.calls[object] = CallPhase::None;
        if matches!(self.calls[1 - object], CallPhase::Reading(_) | CallPhase::Answered(..)) {
            self.calls[1 - object] = CallPhase::Querying;
        }
    }
}
