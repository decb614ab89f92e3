//! The queue of queries that guests make to other objects.

use shardloom_host::{GuestQuery, GuestQueryError};
use tokio::sync::{mpsc, oneshot};

/// The capacity of the guest query queue. Guests wait while it is full.
const WAITING_MAX: usize = 1_024;

/// A query and its reply channel.
pub type PendingQuery = (GuestQuery, oneshot::Sender<Result<Vec<u8>, GuestQueryError>>);

/// The queue of queries from this node's guests. They are routed on separate tasks, because a guest's stack
/// may be nearly full.
#[derive(Debug)]
pub struct QueryQueue {
    pub(in crate::calls) sender: mpsc::Sender<PendingQuery>,
    /// The receiver for the single task that routes the queries.
    pub waiting: tokio::sync::Mutex<mpsc::Receiver<PendingQuery>>,
}

impl Default for QueryQueue {
    fn default() -> QueryQueue {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        QueryQueue { sender, waiting: receiver.into() }
    }
}
