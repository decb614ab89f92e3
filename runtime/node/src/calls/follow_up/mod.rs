//! Deferred work that calls leave behind. [`objects`](crate::objects) performs it.
//!
//! - [`timer_queue`] tracks due timers, and [`undelivered`] tracks outgoing messages. Both use a
//!   [`location_set`].
//! - [`subscriptions`] tracks the nodes that subscribe to an object, and their pending notifications.

pub mod location_set;
pub mod subscriptions;
pub mod timer_queue;
pub mod undelivered;
