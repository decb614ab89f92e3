//! Simulates the tasks that run calls on one shard, while workloads are undeployed and redeployed, the shard
//! is gained and lost, and tasks are evicted. A guest that increments a counter must count every call. One
//! workload uses shard scope, and the other has two objects.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use shardloom_sharding::ids::Epoch;
use shardloom_sharding::tasks::{ShardTasks, TaskName, TaskQueue};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;

/// The holders of separate state: one workload, and two objects of another.
const OWNERS: [(&str, Option<&str>); 3] = [("a", None), ("b", Some("x")), ("b", Some("y"))];
/// The maximum number of calls in a task's queue.
const QUEUE_MAX: usize = 3;
/// The number of steps in a run.
const STEPS: usize = 300;

/// A task's queued calls, as the epochs in which they were accepted, and the value that its running call has
/// read.
#[derive(Debug, Default)]
struct TaskState {
    waiting: VecDeque<Epoch>,
    call: Option<(Epoch, u64)>,
}

#[derive(Clone, Debug)]
struct SharedTaskQueue(Rc<RefCell<TaskState>>);

impl TaskQueue for SharedTaskQueue {
    type Call = Epoch;

    fn add(&self, epoch: Epoch) -> bool {
        let mut queue_state = self.0.borrow_mut();
        let has_capacity = queue_state.waiting.len() < QUEUE_MAX;
        if has_capacity {
            queue_state.waiting.push_back(epoch);
        }
        has_capacity
    }

    fn has_exited(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug)]
struct StartedTask {
    name: Arc<str>,
    epoch: Epoch,
    queue: SharedTaskQueue,
}

/// Runs one seed. Fails if an acknowledged call is not counted.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let mut tasks: ShardTasks<SharedTaskQueue, RuleSet> = ShardTasks::with_rules(rules);
    // Every task ever started, with its index in `OWNERS`. A task that has been removed from `tasks` still
    // runs its queued calls.
    let mut started: Vec<(usize, StartedTask)> = Vec::new();
    let (mut epoch, mut deployed_names) = (Epoch(1), BTreeSet::from(["a", "b"]));
    let (mut state, mut answer_counts) = ([0; OWNERS.len()], [0; OWNERS.len()]);
    for step in 0..STEPS {
        let owner = random.range(0, OWNERS.len() as u64 - 1) as usize;
        let (workload, object) = OWNERS[owner];
        match random.range(0, 99) {
            0..30 if deployed_names.contains(workload) => {
                let start = |name: &Arc<str>| {
                    let queue = SharedTaskQueue(Rc::default());
                    started
                        .push((owner, StartedTask { name: Arc::clone(name), epoch, queue: queue.clone() }));
                    queue
                };
                let name = match object {
                    None => TaskName::workload(workload),
                    Some(key) => TaskName::object(workload, key),
                };
                tasks.submit(&name, epoch, step as u64, epoch, start);
            }
            30..85 if !started.is_empty() => {
                let (owner, task) = random.pick(&started).clone();
                let mut queue_state = task.queue.0.borrow_mut();
                let Some((call_epoch, read_value)) = queue_state.call.take() else {
                    queue_state.call =
                        queue_state.waiting.pop_front().map(|call_epoch| (call_epoch, state[owner]));
                    continue;
                };
                if call_epoch == epoch {
                    state[owner] = read_value + 1;
                    answer_counts[owner] += 1;
                }
                tasks.finish(&task.name, task.epoch, 1);
            }
            85..93 => {
                if !deployed_names.remove(workload) {
                    deployed_names.insert(workload);
                }
            }
            93..96 => epoch = Epoch(epoch.0 + 1),
            96..98 => {
                tasks.evict(step as u64);
            }
            // A node applies the control log after an arbitrary delay.
            _ => {
                tasks.retain_needed(|name: &str, newest: Epoch| {
                    deployed_names.contains(name) && newest >= epoch
                });
            }
        }
        if state != answer_counts {
            return Err(Violation(format!(
                "step {step}: {answer_counts:?} calls answered, {state:?} counted"
            )));
        }
    }
    Ok(())
}
