//! The calls that this node's Durable Objects make to other objects.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use shardloom_protocol::live::ObjectName;
use tokio::sync::{mpsc, oneshot};

use crate::problem::Problem;

/// The method of the query that returns [`ObjectCallQueue::awaited_by`]. It runs no guest.
pub const AWAITED_METHOD: &str = "$awaited";
/// The capacity of the queue. Events wait while it is full.
const WAITING_MAX: usize = 1_024;

/// The destination of the body of a call's reply. Closing it abandons the call.
pub type ReplySender = oneshot::Sender<Result<Vec<u8>, Problem>>;

/// A call that may leave its object, because the event's earlier writes are committed.
#[derive(Debug)]
pub struct OutgoingCall {
    pub from: ObjectName,
    /// The key of the target, in the same workload.
    pub key: String,
    pub method: String,
    /// The headers of the call chain and of the trace.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// The queue of outgoing calls. They are routed on separate tasks, because the target may run in that task.
#[derive(Debug)]
pub struct ObjectCallQueue {
    pub(in crate::calls) sender: mpsc::Sender<(OutgoingCall, ReplySender)>,
    /// The receiver for the single task that routes the calls.
    pub waiting: tokio::sync::Mutex<mpsc::Receiver<(OutgoingCall, ReplySender)>>,
    /// The target of each slow call, by its caller.
    slow_calls: Mutex<BTreeMap<ObjectName, Vec<String>>>,
}

/// Records a slow call until dropped.
#[derive(Debug)]
pub struct SlowCallGuard<'a> {
    queue: &'a ObjectCallQueue,
    from: &'a ObjectName,
    key: &'a str,
}

impl ObjectCallQueue {
    /// Records that an object has been waiting for a call to `key`.
    pub fn record_slow_call<'a>(&'a self, from: &'a ObjectName, key: &'a str) -> SlowCallGuard<'a> {
        self.slow_calls.lock().entry(from.clone()).or_default().push(key.to_owned());
        SlowCallGuard { queue: self, from, key }
    }

    /// Returns the targets of an object's slow calls.
    pub fn awaited_by(&self, object: &ObjectName) -> Vec<String> {
        self.slow_calls.lock().get(object).cloned().unwrap_or_default()
    }
}

impl Default for ObjectCallQueue {
    fn default() -> ObjectCallQueue {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        ObjectCallQueue { sender, waiting: receiver.into(), slow_calls: Mutex::default() }
    }
}

impl Drop for SlowCallGuard<'_> {
    fn drop(&mut self) {
        let mut slow_calls = self.queue.slow_calls.lock();
        let Some(keys) = slow_calls.get_mut(self.from) else { return };
        if let Some(index) = keys.iter().position(|key| key == self.key) {
            keys.swap_remove(index);
        }
        if keys.is_empty() {
            slow_calls.remove(self.from);
        }
    }
}
