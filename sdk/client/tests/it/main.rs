//! Tests of the client against mock nodes, over real sockets.
//!
//! [`node`] is the mock node. [`routing`] tests node selection, [`retries`] tests the retry policy, and
//! [`feeds`] tests queries and feeds.

mod feeds;
mod node;
mod retries;
mod routing;
