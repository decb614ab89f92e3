//! Requests to gateways. A gateway has nothing to commit, so its response can leave while it still runs.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::HandlerInstance;
use crate::background;
use crate::call::{CallError, Reply, Request};
use crate::objects::ObjectInvoker;
use crate::stateless::NoState;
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

impl HandlerInstance {
    /// Runs a request in a stateless HTTP component until its response and all of its tasks have ended. The
    /// reply to a streamed response has no body. A CPU-bound request is moved to low-priority threads.
    ///
    /// The caller enforces the deadline, because a streamed body moves it.
    ///
    /// # Cancel safety
    /// Dropping the future unwinds the guest and drops the instance.
    pub fn serve(
        mut self,
        request: Request,
        gateway_request: GatewayRequest,
    ) -> impl Future<Output = (HandlerInstance, Result<Reply, CallError>)> + Send {
        let guest = self.store.data_mut();
        guest.gateway_request = Some(gateway_request);
        let clock = guest.time_limiter.clock();
        let call = Box::pin(async move {
            let output = self.call_until(request, None, Arc::new(NoState)).await;
            self.store.data_mut().gateway_request = None;
            (self, output.result)
        });
        background::run(clock, call)
    }
}
