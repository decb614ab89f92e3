//! Deferred work that calls leave behind. The node's `objects` module performs it.
//!
//! - [`timer_queue`] tracks due timers, and [`undelivered`] tracks outgoing messages. Both use a
//!   [`location_set`].
//! - [`subscriptions`] tracks the nodes that subscribe to an object, and their pending notifications.
//! - [`queries`] holds the queries that guests make to other objects, and [`object_calls`] holds the calls of
//!   Durable Objects.

pub mod location_set;
pub mod object_calls;
pub mod queries;
pub mod subscriptions;
pub mod timer_queue;
pub mod undelivered;

use std::sync::Arc;

use self::object_calls::ObjectCallQueue;
use self::queries::QueryQueue;
use self::subscriptions::Subscriptions;
use self::timer_queue::TimerQueue;
use self::undelivered::DeliveryQueue;

/// The queues that shard tasks fill and background tasks drain. Clones share the queues.
#[derive(Clone)]
pub struct FollowUp {
    /// The due timers of this node's shards.
    pub timer_queue: Arc<TimerQueue>,
    /// The messages that this node's shards have yet to deliver.
    pub deliveries: Arc<DeliveryQueue>,
    /// The subscriptions to this node's objects.
    pub subscriptions: Arc<Subscriptions>,
    /// The queries that guests make to other objects.
    pub queries: Arc<QueryQueue>,
    /// The calls that Durable Objects make to other objects.
    pub object_calls: Arc<ObjectCallQueue>,
}

impl FollowUp {
    pub fn new(busy_objects_max: usize, outgoing_requests_max: usize) -> FollowUp {
        // A workload can use half of the requests, and its busy objects need some of those.
        let parked_max = (outgoing_requests_max / 2).saturating_sub(busy_objects_max);
        FollowUp {
            timer_queue: Arc::new(TimerQueue::new(busy_objects_max, parked_max)),
            deliveries: Arc::default(),
            subscriptions: Arc::default(),
            queries: Arc::default(),
            object_calls: Arc::default(),
        }
    }
}
