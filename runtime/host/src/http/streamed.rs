//! Calls to HTTP components with streamed request and response bodies.
//!
//! The response head ends the call's transaction. The host picks up the head as soon as the component waits
//! for anything. From then on the component cannot access state, and it produces its body at the reader's
//! pace.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use http_body::Body;
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;
use tokio::time::timeout;
use wasmtime::Store;
use wasmtime_wasi_http::{WasiHttpView, p2};

use super::reader::next_part;
use super::{
    HttpExports, INCOMPLETE_BODY, NO_RESPONSE, P3Exports, drop_resources, error_code_message,
    reply_from_head, scheme, to_http,
};
use crate::call::{CallError, CallOutput, ReplyLimits};
use crate::cpu_time::CpuClock;
use crate::guest::Guest;
use crate::stop::truncate;
use crate::streams::{BodyPart, IncomingBody, ResponseStreamError};
use crate::transaction_slot::{TransactionSlot, into_output};

/// Grace period for a component whose caller has disconnected. Its next write to the body fails, which
/// lets it clean up. The time is short, because its outgoing requests stay open meanwhile.
const DISCONNECT_GRACE: Duration = Duration::from_secs(1);

/// Forwards a streamed response to the caller.
pub(crate) struct ResponseSink {
    pub(crate) transaction: TransactionSlot,
    pub(crate) clock: CpuClock,
    pub(crate) limits: ReplyLimits,
    pub(crate) parts: mpsc::Sender<BodyPart>,
    pub(crate) idle_max: Duration,
    /// Whether the response may declare the length of a body that it does not send.
    pub(crate) has_no_body: bool,
    /// The channel for the response head. `None` once the head has been sent.
    pub(crate) head: Option<oneshot::Sender<CallOutput>>,
}

impl HttpExports {
    /// Sends a request to the component and streams its response.
    ///
    /// The inner error gives the reason why the response is incomplete. The outer error means that the
    /// component trapped or was stopped, or that the host failed.
    pub(crate) async fn stream(
        &self,
        store: &mut Store<Guest>,
        request: crate::call::Request,
        body: IncomingBody,
        sink: &mut ResponseSink,
    ) -> wasmtime::Result<Result<(), ResponseStreamError>> {
        let scheme = scheme(&request);
        let request = match to_http(request) {
            Ok(request) => request.map(|_| body),
            Err(message) => return Ok(Err(no_response_error(message))),
        };
        match self {
            HttpExports::P2(proxy) => stream_p2(proxy, store, request, scheme, sink).await,
            HttpExports::P3(exports) => stream_p3(exports, store, request, sink).await,
        }
    }
}

async fn stream_p2(
    proxy: &p2::bindings::Proxy,
    store: &mut Store<Guest>,
    request: http::Request<IncomingBody>,
    scheme: p2::bindings::http::types::Scheme,
    sink: &mut ResponseSink,
) -> wasmtime::Result<Result<(), ResponseStreamError>> {
    let (sender, receiver) = oneshot::channel();
    let mut view = store.data_mut().http();
    let request = view.new_incoming_request(scheme, request)?;
    let outparam = view.new_response_outparam(sender)?;
    let idle_max = sink.idle_max;
    let has_returned = AtomicBool::new(false);
    let forward_task = Box::pin(async {
        let response = tokio::select! {
            response = await_unless_returned(receiver, &has_returned) => response,
            () = sink.parts.closed() => return Err(ResponseStreamError::CallerDisconnected),
        };
        let body = match response {
            Some(Ok(Ok(response))) => sink.send_head(response)?,
            Some(Ok(Err(code))) => return Err(no_response_error(error_code_message(&code))),
            Some(Err(_)) | None => return Err(no_response_error(NO_RESPONSE.into())),
        };
        sink.forward_body(body, &has_returned).await
    });
    let handler = proxy.wasi_http_incoming_handler();
    let invocation = Box::pin(handler.call_handle(&mut *store, request, outparam));
    let forward_task = match select(forward_task, invocation).await {
        // Returning drops the component.
        Either::Left((Err(error), _)) => return Ok(Err(error)),
        Either::Left((Ok(()), invocation)) => {
            return match timeout(idle_max, invocation).await {
                Ok(invocation) => invocation.map(Ok),
                Err(_) => Ok(Err(ResponseStreamError::GuestIdle(idle_max))),
            };
        }
        Either::Right((invocation, forward_task)) => invocation.map(|()| forward_task)?,
    };
    // All of the component's output is now available.
    has_returned.store(true, Ordering::Relaxed);
    drop_resources(store);
    Ok(forward_task.await)
}

async fn stream_p3(
    exports: &P3Exports,
    store: &mut Store<Guest>,
    request: http::Request<IncomingBody>,
    sink: &mut ResponseSink,
) -> wasmtime::Result<Result<(), ResponseStreamError>> {
    let mut is_disconnected = false;
    let request = exports.new_request(store, request)?;
    let run = store.run_concurrent(async |accessor| {
        let response = tokio::select! {
            response = exports.service.handle(accessor, request) => response?,
            () = sink.parts.closed() => return wasmtime::error::Ok(Err(ResponseStreamError::CallerDisconnected)),
        };
        let response = match response {
            Ok(response) => response,
            Err(code) => return Ok(Err(no_response_error(error_code_message(&code)))),
        };
        let response = accessor.with(|store| response.into_http(store, async { Ok(()) }))?;
        let forward_result = match sink.send_head(response) {
            Ok(body) => sink.forward_body(body, &AtomicBool::new(false)).await,
            Err(error) => Err(error),
        };
        let tasks_done = poll_fn(|context| accessor.poll_no_interesting_tasks(context));
        match forward_result {
            Ok(()) => {
                let tasks_result = timeout(sink.idle_max, tasks_done).await;
                Ok(tasks_result.map_err(|_| ResponseStreamError::GuestIdle(sink.idle_max)))
            }
            Err(ResponseStreamError::CallerDisconnected) => {
                is_disconnected = true;
                let _ = timeout(DISCONNECT_GRACE, tasks_done).await;
                Ok(forward_result)
            }
            Err(_) => Ok(forward_result),
        }
    });
    let result = run.await;
    // A component that traps on the failed write is not at fault.
    if is_disconnected { Ok(Err(ResponseStreamError::CallerDisconnected)) } else { result? }
}

impl ResponseSink {
    /// Ends the transaction, and sends the response head together with the call's writes.
    fn send_head<B>(&mut self, response: http::Response<B>) -> Result<B, ResponseStreamError> {
        let (parts, body) = response.into_parts();
        self.has_no_body |= parts.status == http::StatusCode::NOT_MODIFIED;
        let reply = self.limits.check(reply_from_head(parts)?).map_err(CallError::Limit)?;
        let output = into_output(Ok(reply), self.transaction.close());
        self.clock.lift_deadline();
        let error = output.result.as_ref().err().cloned();
        let head = self.head.take().ok_or(ResponseStreamError::CallerDisconnected)?;
        head.send(output).map_err(|_| ResponseStreamError::CallerDisconnected)?;
        error.map_or(Ok(body), |error| Err(error.into()))
    }

    /// Forwards a body frame by frame until it ends. Once the component has returned, a frame that is not
    /// ready will never arrive.
    async fn forward_body<B>(&self, body: B, has_returned: &AtomicBool) -> Result<(), ResponseStreamError>
    where
        B: Body<Data = Bytes>,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut body = pin!(body);
        loop {
            let part = await_unless_returned(next_part(body.as_mut(), self.has_no_body), has_returned);
            let part = tokio::select! {
                part = timeout(self.idle_max, part) => part.map_err(|_| ResponseStreamError::GuestIdle(self.idle_max))?,
                () = self.parts.closed() => return Err(ResponseStreamError::CallerDisconnected),
            };
            let left_open = || no_response_error(format!("{INCOMPLETE_BODY}: the component left it open"));
            let part = part.ok_or_else(left_open)??;
            let is_last = part == BodyPart::End;
            match timeout(self.idle_max, self.parts.send(part)).await {
                Ok(Ok(())) if is_last => return Ok(()),
                // A body can have any size, so the CPU time limit applies to each part.
                Ok(Ok(())) => self.clock.reset_usage(),
                Ok(Err(_)) => return Err(ResponseStreamError::CallerDisconnected),
                Err(_) => return Err(ResponseStreamError::CallerIdle(self.idle_max)),
            }
        }
    }
}

/// Awaits `future`, or returns `None` if it is still pending after the component has returned. The poll
/// bypasses the task's coop budget, because an exhausted budget would look the same.
async fn await_unless_returned<F: Future>(future: F, has_returned: &AtomicBool) -> Option<F::Output> {
    use std::task::Poll;
    let mut future = pin!(unconstrained(future));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if has_returned.load(Ordering::Relaxed) => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    })
    .await
}

fn no_response_error(message: String) -> ResponseStreamError {
    ResponseStreamError::Call(CallError::NoResponse(truncate(message)))
}
