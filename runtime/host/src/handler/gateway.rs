//! Requests to gateways. A gateway has nothing to commit, so its response can leave while it still runs.

use std::sync::Arc;

use super::HandlerInstance;
use crate::background;
use crate::call::{CallError, Reply, Request};
use crate::gateway_request::GatewayRequest;
use crate::stateless::NoState;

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
