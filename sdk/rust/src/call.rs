//! A call's key, method and body, and access to its environment.

use std::fmt;
use std::rc::Rc;

use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::host::{Host, Level, Place};
use crate::sender::{HEADER, Origin, Sender};
use crate::socket::{FRAME_HEADER, Frame, PARAMS_HEADER, find_param};

/// The header in which the node identifies an authenticated caller.
pub(crate) const CALLER_HEADER: &str = "shardloom-caller";

/// The header with which the node marks a query.
pub(crate) const QUERY_HEADER: &str = "shardloom-query";

/// The input of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) key: String,
    pub(crate) method: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

/// An incoming call, with access to its shard information, settings and log.
pub struct Call {
    request: Request,
    pub(crate) host: Rc<dyn Host>,
}

impl Call {
    pub(crate) fn new(request: Request, host: Rc<dyn Host>) -> Call {
        Call { request, host }
    }

    /// Returns the key that the call is addressed to, which determines the shard.
    pub fn key(&self) -> &str {
        &self.request.key
    }

    /// Returns the method, or an empty string if the caller gave none.
    pub fn method(&self) -> &str {
        &self.request.method
    }

    /// Returns the caller's headers in order, with lowercase names. The caller's hop-by-hop and `shardloom-*`
    /// headers are removed. The node identifies the caller in `shardloom-caller`.
    pub fn headers(&self) -> &[(String, String)] {
        &self.request.headers
    }

    /// Returns the first header with this name, which must be lowercase.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// Returns the sender if this call is a [message](crate::Messages), and `None` otherwise.
    pub fn sender(&self) -> Option<Sender> {
        match self.origin() {
            Origin::Message(sender) => Some(sender),
            _ => None,
        }
    }

    /// Returns the origin of the call. The node sets it, and clients cannot forge it.
    pub fn origin(&self) -> Origin {
        self.header(HEADER).map_or(Origin::Client, Origin::parse)
    }

    /// Returns the frame type if this call delivers a WebSocket message.
    pub fn frame(&self) -> Option<Frame> {
        self.header(FRAME_HEADER).and_then(Frame::parse)
    }

    /// Returns a decoded URL parameter of the request that opened the feed or WebSocket.
    pub fn param(&self, name: &str) -> Option<String> {
        find_param(self.header(PARAMS_HEADER)?, name)
    }

    /// Returns the request body.
    pub fn body(&self) -> &[u8] {
        &self.request.body
    }

    /// Returns the body as text.
    ///
    /// # Errors
    /// Returns `invalid` if the body is not UTF-8.
    pub fn text(&self) -> Result<&str, Failure> {
        str::from_utf8(self.body()).map_err(|_| Failure::invalid("the body must be UTF-8"))
    }

    /// Deserializes the body as JSON.
    ///
    /// # Errors
    /// Returns `invalid` if the body is not valid JSON for `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(self.body())
            .map_err(|error| Failure::Invalid(format!("cannot deserialize the body: {error}")))
    }

    /// Returns an `invalid` failure that names the unknown method, as a JSON string, and lists the available
    /// `methods`.
    pub fn no_such_method(&self, methods: &[&str]) -> Failure {
        let method = serde_json::Value::from(self.method());
        Failure::Invalid(format!("there is no method {method}; available methods: {}", methods.join(", ")))
    }

    /// Returns the shard, node and workload version that the handler is running on.
    pub fn place(&self) -> Place {
        self.host.place()
    }

    /// Returns a setting from the deploy, or `None` if it is not set.
    pub fn config(&self, key: &str) -> Option<String> {
        self.host.config(key)
    }

    /// Writes a line to the node's log. `context` is free text for grouping lines. Lines over the workload's
    /// rate limit are dropped and counted.
    pub fn log(&self, level: Level, context: &str, message: &str) {
        self.host.log(level, context, message);
    }

    /// Logs at debug level, with the method as context.
    pub fn debug(&self, message: &str) {
        self.log(Level::Debug, self.method(), message);
    }

    /// Logs at info level, with the method as context.
    pub fn info(&self, message: &str) {
        self.log(Level::Info, self.method(), message);
    }

    /// Logs at warn level, with the method as context.
    pub fn warn(&self, message: &str) {
        self.log(Level::Warn, self.method(), message);
    }

    /// Logs at error level, with the method as context.
    pub fn error(&self, message: &str) {
        self.log(Level::Error, self.method(), message);
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("key", &self.request.key)
            .field("method", &self.request.method)
            .field("body_bytes", &self.request.body.len())
            .finish_non_exhaustive()
    }
}
