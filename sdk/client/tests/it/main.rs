//! Tests of the client against mock nodes, over real sockets.
//!
//! [`node`] is the mock node. [`routing`] tests node selection, [`retries`] tests the retry policy,
//! [`clusters`] tests the cluster ID, and [`feeds`] tests queries and feeds.

mod clusters;
mod feeds;
mod node;
mod retries;
mod routing;
