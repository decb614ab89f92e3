//! The interface through which a Durable Object commits and calls other objects. The node implements it.

use futures::future::BoxFuture;
use shardloom_objects::Write;

use crate::gateway_request::ObjectInvoker;

/// The node's side of a Durable Object's running event.
pub trait EventHost: ObjectInvoker {
    /// Returns whether the writes are durable. If so, the call's view of the state includes them.
    fn commit(&self, writes: Vec<Write>) -> BoxFuture<'_, bool>;
}
