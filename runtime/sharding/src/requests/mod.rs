//! Deduplicates requests, so that a shard executes each at most once however often it is sent.
//!
//! If the node that accepted a call does not know its outcome, it resends the call with the same ID. The
//! shard's owner must then know whether it was executed (rule 26). Requests cannot be remembered forever, so
//! each ID also encodes which requests of its process have finished. Those are forgotten, and all others are
//! remembered, however many follow. If memory runs out anyway, the outcome is reported as unknown. The
//! request is never treated as new.
//!
//! In reading order:
//! - [`id`]: the layout of a request ID.
//! - [`open`]: allocates IDs on the node that accepts calls.
//! - [`history`]: a shard's record of executed requests. `codec` serializes it.
//! - [`attempts`]: decides whether a delayed attempt may still start.

pub mod attempts;
mod codec;
pub mod history;
pub mod id;
pub mod open;

pub use history::{RequestHistory, RequestStatus};
pub use id::RequestId;
pub use open::OpenRequests;
