//! The call path: from the receiving node to the guest on the shard's owner, and back.
//!
//! 1. The [`router`] finds the shard with [`lookup`], then runs the call locally, forwards it, or waits.
//! 2. On the owner, [`slots`] finds or starts the [`task`] for the workload and shard, or for the object.
//! 3. The task runs the guest against one of the [`state_handles`], and logs its writes.
//! 4. The reply waits for the commit at the task's [output gate](task::gate). [`outcome`] defines the result
//!    that the caller receives.
//!
//! | per-call data | module |
//! |---|---|
//! | the call itself: its kind, request ID and bodies | [`request`] |
//! | the conditions under which a forwarded attempt may start | [`start_guard`] |
//! | the node's in-flight limits, and cancellation while queued | [`in_flight`], [`cancel_handle`] |
//! | the Durable Objects that await the call | [`call_chain`] |
//! | key validation | [`idempotency`], [`object_key`] |
//!
//! In addition, [`shared_rows`] serializes writes to the rows that a shard's objects share, and
//! [`other_objects`] lets a guest query other objects. A call leaves deferred work in [`follow_up`] and
//! statistics in [`records`]. [`load_reports`] summarizes the load of the shards. [`gateways`] run on the
//! receiving node, outside this path.

pub mod call_chain;
pub mod cancel_handle;
mod cpu_queue;
pub mod failure_codes;
pub mod follow_up;
pub mod gateways;
mod history_writes;
pub mod idempotency;
mod idle_instances;
pub mod in_flight;
pub mod load_reports;
pub mod lookup;
pub mod message_ids;
pub mod object_key;
pub mod other_objects;
pub mod outcome;
pub mod overload;
pub mod records;
pub mod request;
pub mod router;
pub mod shard_history;
pub mod shared_rows;
pub mod shares;
pub mod slots;
pub mod start_guard;
pub mod state_handles;
pub mod task;
