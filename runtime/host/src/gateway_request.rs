//! The interfaces through which a gateway's request reaches its client and objects. The node implements them.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::call::Reply;
use crate::outgoing::RequestSlot;
use crate::streams::{BodyPart, IncomingBody};

/// Connects a gateway to its client and to objects, for one request.
pub struct GatewayRequest {
    /// The request body, if it is streamed.
    pub streamed_body: Option<IncomingBody>,
    pub responder: Arc<dyn Responder>,
    pub objects: Arc<dyn ObjectInvoker>,
}

/// Receives a response before its guest has finished. At most one of the methods is called.
pub trait Responder: Send + Sync {
    /// Sends a complete response, while the guest's other tasks continue.
    fn send_complete(&self, reply: Reply);

    /// Sends the head of a response and the start of its body. Returns the destination of the rest.
    fn start_stream(self: Arc<Self>, start: Reply) -> Box<dyn BodySink>;
}

/// The destination of a streamed response body. Dropping it before [`BodyPart::End`] aborts the response.
pub trait BodySink: Send {
    /// Waits until the client can take `part`. Returns false if the client is gone.
    fn send(&mut self, part: BodyPart) -> BoxFuture<'_, bool>;
}

/// A gateway's call to an object. Nothing in it has been validated.
#[derive(Debug)]
pub struct ObjectCall {
    /// The full name.
    pub workload: String,
    pub key: String,
    pub method: String,
    /// The user for whom the gateway acts, or empty for an anonymous visitor.
    pub subject: String,
    pub is_query: bool,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// The client API's response to a call that has not succeeded.
#[derive(Debug)]
pub struct ObjectCallFailure {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Checks and executes the calls that a gateway makes while it serves one request.
pub trait ObjectInvoker: Send + Sync {
    /// Returns the body of the reply. The call must hold `slot` while it runs.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the call, which may already have started.
    fn invoke(
        self: Arc<Self>,
        call: ObjectCall,
        slot: RequestSlot,
    ) -> BoxFuture<'static, Result<Vec<u8>, ObjectCallFailure>>;
}
