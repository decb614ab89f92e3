//! The inter-node side of queries, feeds and WebSockets. The decision logic is in `shardloom_objects`, and
//! the HTTP side is in [`ingress`](crate::ingress::calls::live).
//!
//! - [`queries`]: queries from handlers. [`all_objects`]: admin queries to all objects.
//! - [`feed_publisher`]: owners send notifications. [`feed_fetcher`]: subscribers' nodes fetch the events
//!   that they lack.
//! - [`closed_sockets`]: notifies an object that a WebSocket has closed.
//! - [`peers`]: handles the peer requests for all of these, which `request` sends.

pub mod all_objects;
pub mod closed_sockets;
pub mod feed_fetcher;
pub mod feed_publisher;
pub mod peers;
pub mod queries;
mod request;

use std::sync::Arc;

use shardloom_threads::run_on_call_threads;
use tokio::task::JoinSet;

use crate::server::NodeServer;

/// Runs the background tasks for queries and feeds. Each is spawned separately, since it is woken as often as
/// calls arrive.
///
/// # Cancel safety
/// Dropping the future aborts them.
pub async fn run(server: &Arc<NodeServer>) {
    let mut tasks = JoinSet::new();
    let task_server = Arc::clone(server);
    tasks.spawn(run_on_call_threads(async move { task_server.subscriptions.run_waker().await }));
    // Each waker keeps about one thread busy, which leaves half of the pool for other work.
    for _ in 0..server.limits.call_threads.div_ceil(2) {
        let server = Arc::clone(server);
        tasks.spawn(async move { server.subscriptions.run_crowded_waker().await });
    }
    tasks.spawn(run_on_call_threads(queries::run(Arc::clone(server))));
    tasks.spawn(run_on_call_threads(feed_publisher::run(Arc::clone(server))));
    tasks.spawn(run_on_call_threads(feed_fetcher::run(Arc::clone(server))));
    tasks.spawn(run_on_call_threads(feed_fetcher::watch(Arc::clone(server))));
    // `join_all` would panic when the runtime shuts down and cancels a task.
    while let Some(result) = tasks.join_next().await {
        if let Err(error) = result
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}
