//! The HTTP side of queries, feeds and WebSockets.
//!
//! Each starts as a query (see [`queries`]). A client that subscribes (see `subscription`) then receives
//! server-sent events from `feed`, or gets a `socket` after an `upgrade`.

mod event_encoder;
pub(crate) mod feed;
pub mod queries;
pub(crate) mod socket;
pub(crate) mod subscription;
pub(crate) mod upgrade;
