//! Drives the `shardloom-objects` state machines between calls. That crate makes the decisions, while this
//! module reads rows, waits and sends.
//!
//! - [`timers`] fires timers, [`messages`] delivers messages, and [`live`] handles queries, feeds and
//!   WebSockets.
//! - [`inspect`] reads and edits an object's state. [`paging`] builds lists that span all shards.
//! - [`sql`] runs an operator's statements on an object's database.
//! - [`crons`] starts a Wrangler project's cron triggers.
//! - [`deadlock`] finds Durable Objects that await each other.
//! - [`erasure_notices`] makes the other nodes drop their records of an erased object.

pub(crate) mod bytes_as_text;
pub mod crons;
pub mod deadlock;
pub mod erasure_notices;
pub mod flush;
pub mod history;
pub mod inspect;
pub(crate) mod internal_call;
pub mod live;
pub mod messages;
pub mod paging;
pub mod sql;
pub mod timers;
