//! Calls with streamed bodies.

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use shardloom_objects::StateView;
use shardloom_objects::transaction::Transaction;
use tokio::sync::oneshot;
use tokio::time::sleep_until;

use super::{HandlerExports, HandlerInstance};
use crate::call::{CallError, CallOutput, Request};
use crate::http::ResponseSink;
use crate::logs::LogLevel;
use crate::stop::TimeoutKind;
use crate::streams::{BodyStreams, ResponseStreamError};
use crate::transaction_slot::TransactionClosed;

impl HandlerInstance {
    /// Runs one call of an HTTP component with streamed bodies. `request.body` is ignored. The instance
    /// cannot be called again afterwards.
    ///
    /// `head` receives the call's result: the response head (without a body) and the call's writes, or an
    /// error if the call ended without a response. The deadline only applies to the head. After the head, the
    /// component cannot access state, and `streams` sets the idle timeout of the body. Returns when the guest
    /// has finished, with an error if the response is incomplete.
    ///
    /// # Cancel safety
    /// Dropping the future unwinds the guest.
    pub async fn stream(
        &mut self,
        request: Request,
        streams: BodyStreams,
        deadline: Instant,
        state: Arc<dyn StateView>,
        head: oneshot::Sender<CallOutput>,
    ) -> Result<(), ResponseStreamError> {
        let mut head = Some(head);
        let result = self.run_streamed(request, streams, deadline, state, &mut head).await;
        let guest = self.store.data_mut();
        if guest.transaction.was_used_after_close() {
            // Libraries swallow the errors of their callbacks, and the write would be lost without a trace.
            let message = format!("a read or write was rejected, because {TransactionClosed}");
            guest.log.write(Instant::now(), LogLevel::Warn, "", &message);
        }
        guest.transaction.end();
        if let Some(head) = head {
            let error = match &result {
                Err(ResponseStreamError::Call(error)) => error.clone(),
                Err(other) => CallError::NoResponse(other.to_string()),
                Ok(()) => CallError::NoResponse("the component sent no response headers".into()),
            };
            // The caller may have stopped waiting.
            let _ = head.send(CallOutput { result: Err(error), writes: Vec::new() });
        }
        result
    }

    async fn run_streamed(
        &mut self,
        request: Request,
        streams: BodyStreams,
        deadline: Instant,
        state: Arc<dyn StateView>,
        head: &mut Option<oneshot::Sender<CallOutput>>,
    ) -> Result<(), ResponseStreamError> {
        if self.dead {
            return Err(CallError::Dead.into());
        }
        let HandlerExports::Http(exports) = &self.exports else {
            return Err(CallError::Host("only HTTP components can stream bodies".into()).into());
        };
        let ticker = Arc::clone(&self.ticker);
        let _ticking = ticker.keep_ticking();
        self.dead = true;
        let guest = self.store.data_mut();
        guest.limiter.clear_hit();
        guest.start_call(&request, Transaction::new(state, self.write_limits));
        let slot = guest.transaction.clone();
        let clock = guest.time_limiter.start(Some(deadline));
        let BodyStreams { body, parts, idle_max } = streams;
        let mut sink = ResponseSink {
            has_no_body: request.method == http::Method::HEAD.as_str(),
            transaction: slot.clone(),
            clock: clock.clone(),
            limits: self.reply_limits,
            parts,
            idle_max,
            head: head.take(),
        };
        self.store.set_epoch_deadline(1);
        let head_timeout = async {
            sleep_until(deadline.into()).await;
            if slot.is_closed() {
                pending::<()>().await;
            }
        };
        let outcome = {
            let invocation = exports.stream(&mut self.store, request, body, &mut sink);
            // Boxed because the future is large enough for a whole call of either wasi:http version.
            let invocation = clock.measure(Box::pin(invocation));
            tokio::select! {
                outcome = invocation => Some(outcome),
                () = head_timeout => None,
            }
        };
        *head = sink.head.take();
        match outcome {
            None => Err(CallError::Timeout(TimeoutKind::Deadline).into()),
            Some(Ok(result)) => result,
            Some(Err(error)) => {
                let guest = self.store.data();
                let reason = guest.stop_reason(&error, self.stack_bytes);
                Err(CallError::from(reason).into())
            }
        }
    }
}
