//! Tracks the tasks that run one shard's calls. A workload has one task at a time, or one per object, from
//! the first call to the last (rule 27).
//!
//! Two tasks would read the same rows and overwrite each other's writes. A task therefore lives as long as it
//! has a call, even across deploys and undeploys, and new calls join its queue. A second task starts only if
//! the shard returns in a newer epoch, when the first task's remaining calls can no longer write.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::ids::Epoch;
use crate::protocol::rules::{AllRules, Rule, Rules};

/// Separates a workload's name, which contains no zero byte, from an object's key.
const KEY_SEPARATOR: char = '\0';

/// Identifies the workload or object whose calls a task runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskName<'a>(Cow<'a, str>);

impl<'a> TaskName<'a> {
    /// Names the task that runs all calls of a workload in shard scope.
    pub fn workload(workload: &'a str) -> TaskName<'a> {
        TaskName(Cow::Borrowed(workload))
    }

    /// Names the task that runs the calls of one object.
    pub fn object(workload: &str, key: &str) -> TaskName<'static> {
        TaskName(Cow::Owned([workload, key].join(KEY_SEPARATOR.encode_utf8(&mut [0]))))
    }

    /// Names one of the several tasks that run an object's read-only calls.
    pub fn reader(workload: &str, key: &str, number: usize) -> TaskName<'static> {
        // An object's key contains no zero byte, so this cannot collide with one.
        TaskName::object(workload, &format!("{key}\0{number}"))
    }

    /// Names the task that receives messages for any key of a workload, so that they do not wait for calls.
    /// The name is unique because an object's key contains no zero byte.
    pub fn arrivals(workload: &str) -> TaskName<'static> {
        TaskName::object(workload, "\0")
    }
}

/// Returns the workload in a task's name, and whether the task belongs to an object.
fn parse_name(name: &str) -> (&str, bool) {
    name.split_once(KEY_SEPARATOR).map_or((name, false), |(workload, _)| (workload, true))
}

/// A task's queue. Dropping it stops the task.
pub trait TaskQueue {
    /// The type of the queued calls.
    type Call;

    /// Adds a call. Returns false if the queue is full.
    fn add(&self, call: Self::Call) -> bool;

    /// Whether the task has exited although its queue still exists. Only a bug can cause this, and the task's
    /// calls have ended with it.
    fn has_exited(&self) -> bool;
}

/// The tasks of one shard. An object's task stops after its last call. A workload's task retains an instance,
/// and lives for as long as it is needed.
#[derive(Debug)]
pub struct ShardTasks<Q, R = AllRules> {
    tasks: BTreeMap<Arc<str>, Task<Q>>,
    rules: R,
}

#[derive(Debug)]
struct Task<Q> {
    /// The epoch of the task's calls.
    epoch: Epoch,
    queue: Q,
    /// When the task last received a call, as a counter value supplied by the caller.
    last_used: u64,
    /// The number of accepted calls that have not finished.
    unfinished: usize,
    /// Whether the task stops after its last call.
    stop_when_idle: bool,
}

impl<Q: TaskQueue> Task<Q> {
    fn is_idle(&self, rules: impl Rules) -> bool {
        self.unfinished == 0 || self.queue.has_exited() || !rules.is_enabled(Rule::TaskKeepsItsPlace)
    }
}

/// The result of submitting a call to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubmitOutcome {
    /// Whether the task accepted the call. If not, its queue is full.
    pub accepted: bool,
    /// Whether there is now one more task that retains an instance.
    pub added_workload_task: bool,
    /// Whether a task with this name had exited unexpectedly and was replaced.
    pub replaced: bool,
}

impl<Q, R: Default> Default for ShardTasks<Q, R> {
    fn default() -> Self {
        ShardTasks { tasks: BTreeMap::new(), rules: R::default() }
    }
}

impl<Q: TaskQueue, R: Rules> ShardTasks<Q, R> {
    /// Creates an empty set of tasks that enforces `rules`.
    pub fn with_rules(rules: R) -> Self {
        ShardTasks { tasks: BTreeMap::new(), rules }
    }

    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Submits a call from `epoch` to the named task. Starts the task if there is none, or only one from an
    /// earlier epoch. A call from an earlier epoch joins the current queue, where it learns that it is too
    /// late.
    pub fn submit(
        &mut self,
        name: &TaskName<'_>,
        epoch: Epoch,
        used: u64,
        call: Q::Call,
        start: impl FnOnce(&Arc<str>) -> Q,
    ) -> SubmitOutcome {
        let name = &*name.0;
        let existing_task = self.tasks.get(name);
        let is_replacement = existing_task.is_some_and(|task| task.queue.has_exited());
        let added_workload_task = existing_task.is_none() && !parse_name(name).1;
        if existing_task.is_none_or(|task| task.epoch < epoch) || is_replacement {
            let name = Arc::from(name);
            let (queue, stop_when_idle) = (start(&name), parse_name(&name).1);
            self.tasks.insert(name, Task { epoch, queue, last_used: used, unfinished: 0, stop_when_idle });
        }
        let Some(task) = self.tasks.get_mut(name) else {
            return SubmitOutcome { accepted: false, added_workload_task, replaced: is_replacement };
        };
        task.last_used = used;
        let accepted = task.queue.add(call);
        task.unfinished += usize::from(accepted);
        SubmitOutcome { accepted, added_workload_task, replaced: is_replacement }
    }

    /// Records that `calls` calls have finished in the task that was started in `epoch`. Returns the number
    /// of workload tasks, which retain an instance, that stop as a result.
    pub fn finish(&mut self, name: &str, epoch: Epoch, calls: usize) -> usize {
        let Some(task) = self.tasks.get_mut(name).filter(|task| task.epoch == epoch) else { return 0 };
        task.unfinished = task.unfinished.saturating_sub(calls);
        let stops = task.stop_when_idle && task.is_idle(self.rules);
        if stops {
            self.tasks.remove(name);
        }
        usize::from(stops && !parse_name(name).1)
    }

    /// Stops the tasks whose workload and epoch `is_needed` rejects, either immediately or after their last
    /// call. Returns the number of workload tasks that stop immediately.
    pub fn retain_needed(&mut self, is_needed: impl Fn(&str, Epoch) -> bool) -> usize {
        self.retain(|name, task| {
            let (workload, is_object) = parse_name(name);
            task.stop_when_idle = is_object || !is_needed(workload, task.epoch);
            !task.stop_when_idle
        })
    }

    /// Returns whether a workload has an unfinished call that is not a query.
    pub fn has_calls(&self, workload: &str) -> bool {
        let from_workload = self.tasks.range::<str, _>((Bound::Included(workload), Bound::Unbounded));
        from_workload.take_while(|(name, _)| parse_name(name).0 == workload).any(|(name, task)| {
            let is_reader = name.matches(KEY_SEPARATOR).count() == 2 && !name.ends_with(KEY_SEPARATOR);
            !is_reader && !task.is_idle(self.rules)
        })
    }

    /// Returns when each idle task was last used.
    pub fn idle(&self) -> impl Iterator<Item = u64> {
        self.tasks.values().filter(|task| task.is_idle(self.rules)).map(|task| task.last_used)
    }

    /// Stops the idle tasks that were last used at or before `used`. Returns the number of workload tasks
    /// among them.
    pub fn evict(&mut self, used: u64) -> usize {
        self.retain(|_, task| task.last_used > used)
    }

    /// Stops the idle tasks for which `keep` returns false.
    fn retain(&mut self, mut keep: impl FnMut(&str, &mut Task<Q>) -> bool) -> usize {
        let (rules, mut stopped_count) = (self.rules, 0);
        self.tasks.retain(|name, task| {
            let should_keep = keep(name, task) || !task.is_idle(rules);
            stopped_count += usize::from(!should_keep && !parse_name(name).1);
            should_keep
        });
        stopped_count
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;

    /// A queue with capacity for one call, and a flag for whether its task has exited.
    #[derive(Clone, Debug, Default)]
    struct FakeQueue(Rc<Cell<usize>>, Rc<Cell<bool>>);

    impl TaskQueue for FakeQueue {
        type Call = ();

        fn add(&self, _call: ()) -> bool {
            self.0.replace(1) == 0
        }

        fn has_exited(&self) -> bool {
            self.1.get()
        }
    }

    fn submit(tasks: &mut ShardTasks<FakeQueue>, queue: &FakeQueue) -> SubmitOutcome {
        tasks.submit(&TaskName::workload("w"), Epoch(1), 1, (), |_| queue.clone())
    }

    #[test]
    fn unneeded_task_finishes_its_calls() {
        let (mut tasks, queue) = (ShardTasks::default(), FakeQueue::default());
        for _ in 0..3 {
            assert!(submit(&mut tasks, &queue).accepted);
            assert!(!submit(&mut tasks, &queue).accepted, "the queue is full");
            queue.0.set(0);
        }
        assert_eq!(tasks.retain_needed(|_, _| false), 0);
        assert_eq!((tasks.finish("w", Epoch(1), 2), tasks.finish("another", Epoch(1), 1)), (0, 0));
        assert!(!submit(&mut tasks, &queue).added_workload_task, "the task still exists");
        assert_eq!((tasks.finish("w", Epoch(1), 1), tasks.finish("w", Epoch(1), 1)), (0, 1));
        assert!(tasks.is_empty());
    }

    #[test]
    fn needed_task_stays_and_idle_stops() {
        let (mut tasks, queue) = (ShardTasks::default(), FakeQueue::default());
        submit(&mut tasks, &queue);
        assert_eq!((tasks.retain_needed(|_, _| false), tasks.retain_needed(|_, _| true)), (0, 0));
        assert_eq!(tasks.finish("w", Epoch(1), 1), 0, "the task is needed again");
        assert_eq!((tasks.idle().count(), tasks.retain_needed(|_, _| false)), (1, 1));
    }

    #[test]
    fn exited_task_is_replaced() {
        let (mut tasks, queue) = (ShardTasks::default(), FakeQueue::default());
        submit(&mut tasks, &queue);
        queue.1.set(true);
        let next = FakeQueue::default();
        assert_eq!(
            submit(&mut tasks, &next),
            SubmitOutcome { accepted: true, added_workload_task: false, replaced: true }
        );
        assert_eq!(tasks.len(), 1);
    }

    #[test]
    fn object_task_stops_after_last_call() {
        let mut tasks: ShardTasks<FakeQueue> = ShardTasks::default();
        let (first, second) = (TaskName::object("w", "one"), TaskName::object("w", "another"));
        let queue = FakeQueue::default();
        for name in [&first, &second] {
            let outcome = tasks.submit(name, Epoch(1), 1, (), |_| FakeQueue::default());
            assert_eq!(
                outcome,
                SubmitOutcome { accepted: true, added_workload_task: false, replaced: false }
            );
        }
        assert_eq!((tasks.retain_needed(|_, _| true), tasks.len()), (0, 2));
        assert_eq!((tasks.finish(&first.0, Epoch(1), 1), tasks.len()), (0, 1));
        assert!(
            tasks.submit(&TaskName::workload("w"), Epoch(1), 2, (), |_| queue.clone()).added_workload_task
        );
        assert_eq!(
            (tasks.finish(&second.0, Epoch(1), 1), tasks.finish("w", Epoch(1), 1), tasks.len()),
            (0, 0, 1)
        );
        assert_eq!((tasks.retain_needed(|workload, _| workload != "w"), tasks.len()), (1, 0));
    }

    #[test]
    fn old_epoch_call_blocks_nothing() {
        let (mut tasks, old_queue, new_queue) =
            (ShardTasks::default(), FakeQueue::default(), FakeQueue::default());
        submit(&mut tasks, &old_queue);
        let name = TaskName::workload("w");
        let outcome = tasks.submit(&name, Epoch(2), 2, (), |_| new_queue.clone());
        assert_eq!(outcome, SubmitOutcome { accepted: true, added_workload_task: false, replaced: false });
        assert_eq!((new_queue.0.get(), tasks.len()), (1, 1), "the new epoch has its own task");
        assert_eq!(
            (tasks.finish("w", Epoch(1), 1), tasks.retain_needed(|_, _| false)),
            (0, 0),
            "the call is in progress"
        );
        assert_eq!((tasks.finish("w", Epoch(2), 1), tasks.len()), (1, 0));
    }
}
