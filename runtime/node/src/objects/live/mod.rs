//! Questions, feeds and sockets between the nodes. What they decide is in `shardloom_objects`; what clients
//! see is in [`front`](crate::front::calls::live).
//!
//! - [`asking`]: the questions of handlers; [`all_objects`]: and of an admin.
//! - [`telling`]: an owner sends news; [`fetching`]: the nodes of followers ask for what they lack.
//! - [`socket_ends`]: an object hears that a socket has ended.
//! - [`peers`]: what nodes ask each other of all that, each by a `request`.

pub mod all_objects;
pub mod asking;
pub mod fetching;
pub mod peers;
mod request;
pub mod socket_ends;
pub mod telling;

use std::sync::Arc;

use shardloom_threads::follow;
use tokio::task::JoinSet;

use crate::server::NodeServer;

/// Runs the tasks of all that. Each is its own, since it is woken as often as calls come.
///
/// # Cancel safety
/// Dropping the future ends them.
pub async fn run(server: &Arc<NodeServer>) {
    let mut tasks = JoinSet::new();
    let waking = Arc::clone(server);
    tasks.spawn(follow(async move { waking.followed.keep_waking().await }));
    tasks.spawn(follow(asking::run(Arc::clone(server))));
    tasks.spawn(follow(telling::run(Arc::clone(server))));
    tasks.spawn(follow(fetching::run(Arc::clone(server))));
    tasks.spawn(follow(fetching::watch(Arc::clone(server))));
    tasks.join_all().await;
}
