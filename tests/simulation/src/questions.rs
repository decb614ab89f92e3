//! Two objects on two shards whose calls ask each other, while the shards change their owners. No answer shows half a call,
//! or one that is lost, and in the end every call is over.
//!
//! When an answer leaves is decided by [`shardloom_objects::questions`]. The lock of an object, and the places of calls and
//! questions, are a node's: here they are modelled.

use shardloom_objects::Write;
use shardloom_objects::questions::answered_after;
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::{ShardLog, list_of, row_of};

/// Things that happen in a run.
const STEPS: usize = 300;
/// Each call adds its number to both rows.
const ROWS: [&str; 2] = ["here", "there"];

/// Where the call of an object is. Each asks the other object before it writes.
#[derive(Clone, Default)]
enum Call {
    #[default]
    None,
    /// Its question waits at the other object.
    Asks,
    /// That has read the first row.
    Reads(Vec<u64>),
    /// Its answer waits for a commit.
    Answered(Vec<u64>, Position),
    /// Its batch waits for the log.
    Writes,
}

struct Run {
    rules: Without,
    logs: [ShardLog; 2],
    calls: [Call; 2],
    /// The last answer that each object has given.
    answers: [Vec<u64>; 2],
    numbers: u64,
}

/// Runs one seed.
///
/// # Errors
/// One of these promises is broken.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let (mut random, (calls, answers)) = (Random::new(seed), Default::default());
    let mut run = Run { rules, logs: [ShardLog::new(), ShardLog::new()], calls, answers, numbers: 0 };
    for step in 0..STEPS {
        let object = random.range(0, 1) as usize;
        match random.range(0, 11) {
            0 | 1 if matches!(run.calls[object], Call::None) => run.calls[object] = Call::Asks,
            2 | 3 => run.logs[object].commit_one(),
            4 => run.change_owner(object, &mut random),
            _ => run.go_on(object).map_err(|wrong| Violation(format!("step {step}: {}", wrong.0)))?,
        }
        if !list_of(run.logs[object].rows(), ROWS[0]).starts_with(&run.answers[object]) {
            return Err(Violation(format!("step {step}: an answer rests on a write that is lost")));
        }
    }
    for object in [0, 1].repeat(10) {
        run.logs[1 - object].commit_all();
        run.go_on(object)?;
    }
    match run.calls {
        [Call::None, Call::None] => Ok(()),
        _ => Err(Violation("two objects that ask each other stand still".into())),
    }
}

impl Run {
    /// The call of an object takes its next step, if it can.
    fn go_on(&mut self, object: usize) -> Result<(), Violation> {
        let (other, holds) = (1 - object, |rule| self.rules.holds(rule));
        let asked = &self.logs[other];
        self.calls[object] = match (self.calls[object].clone(), &self.calls[other]) {
            (Call::Asks, theirs) if holds(Rule::AsksWaitForNoCall) || matches!(theirs, Call::None) => {
                Call::Reads(list_of(asked.rows(), ROWS[0]))
            }
            (Call::Reads(first), _) if first != list_of(asked.rows(), ROWS[1]) => {
                return Err(Violation("a question has seen half a call".into()));
            }
            (Call::Reads(answer), _) => Call::Answered(answer, answered_after(self.rules, asked.last())),
            (Call::Answered(answer, upto), _) if upto <= asked.committed() => {
                self.answers[other] = answer;
                Call::Writes
            }
            (Call::Writes, theirs) if !matches!(theirs, Call::Reads(_)) || !holds(Rule::WholeCalls) => {
                self.numbers += 1;
                let log = &mut self.logs[object];
                let batch: Vec<Write> =
                    ROWS.iter().map(|row| row_of(log.rows(), row, self.numbers)).collect();
                log.write(batch);
                Call::None
            }
            (call, _) => call,
        };
        Ok(())
    }

    /// The object's call ends with its epoch, and the question to it is asked again.
    fn change_owner(&mut self, object: usize, random: &mut Random) {
        self.logs[object].change_owner(random);
        self.calls[object] = Call::None;
        if matches!(self.calls[1 - object], Call::Reads(_) | Call::Answered(..)) {
            self.calls[1 - object] = Call::Asks;
        }
    }
}
