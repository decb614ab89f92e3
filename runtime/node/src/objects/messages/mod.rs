//! Messages on this node. [`dispatcher`] schedules the outgoing messages of its shards, and each [`delivery`]
//! sends one batch. [`sent`] reports a message's status to its sender, [`listing`] lets operators list and
//! change messages, and [`warnings`] reports problems that need attention.
//!
//! Receiving and executing messages is in [`calls`](shardloom::calls).

pub mod delivery;
pub mod dispatcher;
pub mod listing;
pub mod sent;
pub mod warnings;
