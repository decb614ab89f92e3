//! Questions, feeds and sockets as clients see them.
//!
//! Each begins as one of the [`questions`]. A client that is `following` after it gets server-sent events by
//! a `feed`, or a `socket` after its `upgrade`.

pub(crate) mod feed;
pub(crate) mod following;
pub mod questions;
pub(crate) mod socket;
pub(crate) mod upgrade;
