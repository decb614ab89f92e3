//! Divides a node's capacity for subscribers among its workloads.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom::view::View;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The fraction of a node's subscribers that a workload leaves to the others by default: one in ten.
const RESERVE_DIVISOR: u64 = 10;
/// Maximum total size of the large WebSocket messages that a node is receiving or executing.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// The same limit for one workload, so that its clients cannot stall those of other workloads.
const WORKLOAD_MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The subscribers of a node, by workload.
#[derive(Debug)]
pub struct SubscriberLimiter {
    subscribers_max: u64,
    usage: Mutex<NodeUsage>,
    message_bytes: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct NodeUsage {
    subscribers: u64,
    /// The workloads that have subscribers.
    workloads: HashMap<String, WorkloadUsage>,
}

#[derive(Debug)]
struct WorkloadUsage {
    subscribers: u64,
    message_bytes: Arc<Semaphore>,
}

/// Counts one subscriber until dropped.
#[derive(Debug)]
pub struct SubscriberPermit {
    limiter: Arc<SubscriberLimiter>,
    workload: String,
    message_budget: MessageBudget,
}

/// The memory that a workload's large WebSocket messages share.
#[derive(Clone, Debug)]
pub struct MessageBudget([Arc<Semaphore>; 2]);

/// The memory of one message, released on drop.
#[derive(Debug)]
pub struct MessageReservation {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl SubscriberLimiter {
    pub fn new(subscribers_max: u64) -> Arc<SubscriberLimiter> {
        let message_bytes = Arc::new(Semaphore::new(MESSAGE_BYTES_MAX));
        Arc::new(SubscriberLimiter { subscribers_max, usage: Mutex::default(), message_bytes })
    }

    /// Admits a subscriber. The error names the limit that was reached.
    pub fn admit(self: &Arc<Self>, view: &View, workload: &str) -> Result<SubscriberPermit, String> {
        let node_max = self.subscribers_max;
        let reserve = if view.workloads.len() > 1 { node_max / RESERVE_DIVISOR } else { 0 };
        let own_limit = view.workloads.get(workload).and_then(|workload| workload.spec.limits.subscribers);
        let workload_max = own_limit.map_or(node_max - reserve, u64::from);
        let mut usage = self.usage.lock();
        if usage.subscribers >= node_max {
            return Err(format!(
                "this node has {node_max} subscribers, which is its limit (`limits.followers_max`)"
            ));
        }
        if usage.workloads.get(workload).map_or(0, |own| own.subscribers) >= workload_max {
            return Err(format!(
                "{workload} has {workload_max} subscribers on this node, which is its limit (`--limit subscribers=N`)"
            ));
        }
        usage.subscribers += 1;
        let own = usage.workloads.entry(workload.to_owned()).or_insert_with(|| WorkloadUsage {
            subscribers: 0,
            message_bytes: Arc::new(Semaphore::new(WORKLOAD_MESSAGE_BYTES_MAX)),
        });
        own.subscribers += 1;
        let message_budget = MessageBudget([&own.message_bytes, &self.message_bytes].map(Arc::clone));
        Ok(SubscriberPermit { limiter: Arc::clone(self), workload: workload.to_owned(), message_budget })
    }

    /// Returns the number of a workload's subscribers.
    pub fn count(&self, workload: &str) -> u64 {
        self.usage.lock().workloads.get(workload).map_or(0, |own| own.subscribers)
    }
}

impl SubscriberPermit {
    pub fn message_budget(&self) -> MessageBudget {
        self.message_budget.clone()
    }
}

impl Drop for SubscriberPermit {
    fn drop(&mut self) {
        let mut usage = self.limiter.usage.lock();
        usage.subscribers -= 1;
        match usage.workloads.get_mut(&self.workload) {
            Some(own) if own.subscribers > 1 => own.subscribers -= 1,
            _ => drop(usage.workloads.remove(&self.workload)),
        }
    }
}

impl MessageBudget {
    #[cfg(test)]
    pub fn unshared() -> MessageBudget {
        MessageBudget(
            [WORKLOAD_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX].map(|bytes| Arc::new(Semaphore::new(bytes))),
        )
    }

    /// Waits until there is memory for a message. Each message reserves once, so waiting cannot deadlock.
    pub async fn reserve(&self, bytes: u32) -> MessageReservation {
        let [workload, node] = self.0.clone();
        let workload_permit = workload.acquire_many_owned(bytes).await.ok();
        MessageReservation { _permits: [workload_permit, node.acquire_many_owned(bytes).await.ok()] }
    }
}
