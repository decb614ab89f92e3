//! The interface between a handler and its host, which is either a node or the test host.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::state_error::StateError;
use crate::timer::{Due, Timer};

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The shard, node and workload version that a handler is running on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Place {
    /// The shard number, in `0..shard_count`.
    pub shard: u32,
    /// The number of shards, which is fixed when the cluster is created.
    pub shard_count: u32,
    /// The epoch in which the node owns the shard. It can increase between calls.
    pub epoch: u64,
    /// The node ID, as 16 hexadecimal digits.
    pub node: String,
    /// The name under which the component is deployed.
    pub workload: String,
    /// The workload's version, which each deploy increments.
    pub version: u64,
}

impl Default for Place {
    /// Returns the values used in tests: one shard on one node, owned since epoch 1.
    fn default() -> Place {
        Place {
            shard: 0,
            shard_count: 1,
            epoch: 1,
            node: "0000000000000001".to_owned(),
            workload: "test".to_owned(),
            version: 1,
        }
    }
}

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Variable values and control flow.
    Trace,
    /// Information for debugging the handler.
    Debug,
    /// Information for monitoring the handler.
    Info,
    /// A potential problem.
    Warn,
    /// A serious error.
    Error,
    /// A fatal error.
    Critical,
}

/// The host side of a call, implemented by the component's imports on a node and by the test host in tests.
pub(crate) trait Host {
    /// Reads a value.
    fn get(&self, key: &[u8]) -> Option<Vec<u8>>;

    /// Writes a value. Changes nothing on error.
    fn set(&self, key: &[u8], value: &[u8]) -> Result<(), StateError>;

    /// Writes a value that expires after `ttl`. Changes nothing on error.
    fn set_for(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<(), StateError>;

    /// Erases the call's object. In a component this is a function in `imports`, like `repeat_timer`.
    #[cfg(not(target_arch = "wasm32"))]
    fn erase(&self) -> Result<(), StateError>;

    /// Deletes a key. Changes nothing on error.
    fn delete(&self, key: &[u8]) -> Result<(), StateError>;

    /// Reads one page of rows, in order.
    fn scan(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row>;

    /// Reads one page of rows, in descending order.
    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row>;

    /// Sets a timer for the call's key. Changes nothing on error.
    fn set_timer(&self, name: &str, due: Due, method: &str, body: &[u8]) -> Result<(), StateError>;

    /// Sets a calendar timer. On WebAssembly this is a free function in `imports`, because a component links
    /// every trait method, used or not. Only handlers that call it then require a node with `calendar`.
    #[cfg(not(target_arch = "wasm32"))]
    fn repeat_timer(
        &self,
        name: &str,
        dates: crate::Dates<'_>,
        method: &str,
        body: &[u8],
    ) -> Result<(), StateError>;

    /// Cancels a timer of the call's key. Returns false if it does not exist.
    fn cancel_timer(&self, name: &str) -> Result<bool, StateError>;

    /// Reads one page of the timers of the call's key, ordered by name.
    fn timers(&self, after: Option<&str>, timers_max: u32) -> Vec<Timer>;

    /// Sends a message to a key of `workload`, which defaults to the current one.
    fn send(&self, workload: Option<&str>, key: &str, method: &str, body: &[u8]) -> Result<(), StateError>;

    /// Queries an object of `workload`, which defaults to the current one. In a component, this method and
    /// those up to `sleep` are functions in `imports`, like `repeat_timer`.
    #[cfg(not(target_arch = "wasm32"))]
    fn query(
        self: std::rc::Rc<Self>,
        workload: Option<&str>,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, crate::AskError>;

    /// Publishes an event after the call commits.
    #[cfg(not(target_arch = "wasm32"))]
    fn publish(&self, topic: &str, data: &str) -> Result<(), StateError>;

    /// Sends an ephemeral event immediately.
    #[cfg(not(target_arch = "wasm32"))]
    fn hint(&self, topic: &str, data: &str) -> Result<(), StateError>;

    /// Rechecks subscribers after the call commits.
    #[cfg(not(target_arch = "wasm32"))]
    fn recheck(&self, topic: &str) -> Result<(), StateError>;

    /// Publishes a binary event after the call commits.
    #[cfg(not(target_arch = "wasm32"))]
    fn publish_binary(&self, topic: &str, data: &[u8]) -> Result<(), StateError>;

    /// Sends a binary ephemeral event immediately.
    #[cfg(not(target_arch = "wasm32"))]
    fn hint_binary(&self, topic: &str, data: &[u8]) -> Result<(), StateError>;

    /// Sends an HTTP request.
    #[cfg(not(target_arch = "wasm32"))]
    fn fetch(
        &self,
        request: crate::http::PreparedRequest,
    ) -> Result<crate::http::Response, crate::http::FetchError>;

    /// Waits within the call.
    #[cfg(not(target_arch = "wasm32"))]
    fn sleep(&self, duration: Duration);

    /// Drops the call's changes so far.
    #[cfg(not(target_arch = "wasm32"))]
    fn discard(&self);

    /// Returns the socket operations.
    #[cfg(not(target_arch = "wasm32"))]
    fn sockets(&self) -> &dyn SocketHost;

    /// Replaces the resident object of `key`, and returns the previous one.
    #[cfg(not(target_arch = "wasm32"))]
    fn swap_resident(
        &self,
        key: &str,
        object: Option<Box<dyn std::any::Any>>,
    ) -> Option<Box<dyn std::any::Any>>;

    /// Returns where the handler is running.
    fn place(&self) -> Place;

    /// Reads a setting.
    fn config(&self, key: &str) -> Option<String>;

    /// Writes a line to the log.
    fn log(&self, level: Level, context: &str, message: &str);
}

/// The host side of `wit/sockets.wit`. A component calls it without dynamic dispatch, so it imports only the
/// functions that it uses.
pub(crate) trait SocketHost {
    /// Sends a message to one socket.
    fn send_frame(&self, id: &str, payload: crate::Payload) -> Result<(), StateError>;

    /// Sends a message to every socket whose ID is not in `except`.
    fn broadcast(&self, payload: crate::Payload, except: &[String]) -> Result<(), StateError>;

    /// Closes a socket after the messages that were sent before.
    fn close(&self, id: &str, code: u16, reason: &str) -> Result<(), StateError>;

    /// Replaces a socket's attachment.
    fn attach(&self, id: &str, data: &[u8]) -> Result<(), StateError>;

    /// Reads a socket's attachment. Returns `None` if the socket is not open.
    fn attachment(&self, id: &str) -> Option<Vec<u8>>;

    /// Reads one page of IDs and attachments, ordered by ID.
    fn list(&self, after: Option<&str>, sockets_max: u32) -> Vec<(String, Vec<u8>)>;
}
