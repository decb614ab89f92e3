//! Communication that leaves a call before it commits: queries to other objects, and ephemeral events for
//! subscribers.

use futures::future::BoxFuture;
use shardloom_protocol::live::{FeedEvent, FrameRecipients, ObjectName};
use shardloom_sharding::ids::{Epoch, ShardId};

/// A query sent by a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestQuery {
    /// The querying object.
    pub from: ObjectName,
    /// The queried object.
    pub to: ObjectName,
    pub method: String,
    pub body: Vec<u8>,
}

/// The reason why a query failed. The messages are written for the guest's developer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestQueryError {
    /// The query is not valid for the target object.
    Invalid(String),
    /// The workload is not allowed to send this query.
    NotAllowed(String),
    /// The target workload is not currently deployed.
    NotDeployed(String),
    /// The target object declined the query.
    Declined(String),
    /// The query failed or timed out.
    Failed(String),
}

/// Connects a workload's guests to other objects and to subscribers.
pub trait ObjectGateway: Send + Sync {
    /// Whether every node can store a message whose row is large.
    fn supports_large_messages(&self) -> bool {
        true
    }

    /// Sends a query and returns the reply.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the query.
    fn query(&self, query: GuestQuery) -> BoxFuture<'static, Result<Vec<u8>, GuestQueryError>>;

    /// Sends an ephemeral event to the subscribers of an object on this shard. The event is dropped if there
    /// are no subscribers or no capacity. With `sockets`, it is a frame that only those receive.
    fn send_ephemeral(
        &self,
        shard: ShardId,
        epoch: Epoch,
        object: ObjectName,
        event: FeedEvent,
        sockets: Option<FrameRecipients>,
    );
}
