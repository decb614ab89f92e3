//! The bounded queue of a shard task. Most tasks get a single call, for which a tokio channel would allocate
//! space for 32.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_sharding::tasks::TaskQueue;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;

use super::QueuedCall;
use super::abort::QueuedInterrupts;

/// The number of calls for which an empty queue keeps space.
const IDLE_CAPACITY: usize = 4;

#[derive(Debug, Default)]
struct CallQueue {
    state: Mutex<QueueState>,
    changed: Notify,
    interrupts: QueuedInterrupts,
}

#[derive(Debug, Default)]
struct QueueState {
    calls: VecDeque<QueuedCall>,
    /// Whether either end has been dropped.
    is_closed: bool,
}

/// The sending end. Dropping it stops the task after its last call.
#[derive(Debug)]
pub struct CallSender {
    queue: Arc<CallQueue>,
    calls_max: usize,
}

#[derive(Debug)]
pub struct CallReceiver(Arc<CallQueue>);

pub fn call_queue(calls_max: usize) -> (CallSender, CallReceiver) {
    let queue = Arc::<CallQueue>::default();
    (CallSender { queue: Arc::clone(&queue), calls_max }, CallReceiver(queue))
}

impl TaskQueue for CallSender {
    type Call = QueuedCall;

    fn add(&self, call: QueuedCall) -> bool {
        let mut state = self.queue.state.lock();
        if state.is_closed || state.calls.len() >= self.calls_max {
            return false;
        }
        if call.is_interrupt {
            self.queue.interrupts.add();
        }
        state.calls.push_back(call);
        drop(state);
        self.queue.changed.notify_one();
        true
    }

    fn has_exited(&self) -> bool {
        self.queue.state.lock().is_closed
    }
}

impl Drop for CallSender {
    fn drop(&mut self) {
        self.queue.state.lock().is_closed = true;
        self.queue.changed.notify_one();
    }
}

impl CallReceiver {
    /// Returns the next call, or `None` once there can be no more. Cancel safe.
    pub(super) async fn recv(&self) -> Option<QueuedCall> {
        // A queue that is never empty must not keep its thread.
        consume_budget().await;
        loop {
            {
                let mut state = self.0.state.lock();
                if state.is_closed || !state.calls.is_empty() {
                    return state.calls.pop_front();
                }
                state.calls.shrink_to(IDLE_CAPACITY);
            }
            self.0.changed.notified().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.state.lock().calls.is_empty()
    }

    /// Returns whether there can be no more calls.
    pub(super) fn is_finished(&self) -> bool {
        let state = self.0.state.lock();
        state.is_closed && state.calls.is_empty()
    }

    pub(super) fn interrupts(&self) -> &QueuedInterrupts {
        &self.0.interrupts
    }
}

impl Drop for CallReceiver {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        state.calls.clear();
    }
}
