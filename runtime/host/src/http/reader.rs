//! Reads a component's response into memory. A gateway's response is streamed instead if it turns out to be
//! slow or large.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::poll_immediate;
use http_body::Body;
use tokio::time::{Instant, timeout, timeout_at};

use super::{body_error_message, no_response, reply_from_head};
use crate::call::{CallError, Reply, ReplyLimits};
use crate::cpu_time::CpuClock;
use crate::fields;
use crate::gateway_request::Responder;
use crate::stop::LimitHit;
use crate::streams::BodyPart;

/// Grace period for a gateway's tasks, after which its complete response is sent early. Most tasks only
/// clean up, and waiting for them frees the instance for the client's next request.
const CLEANUP_WAIT: Duration = Duration::from_millis(10);
/// A gateway's response is streamed once its body pauses for this long. A buffered response has a length,
/// and frees the instance however slowly the client reads.
const BODY_PAUSE_MAX: Duration = Duration::from_millis(10);
/// The longest that a body without such a pause is held back.
const BUFFERING_MAX: Duration = Duration::from_millis(100);

/// The reader of one response.
pub(super) struct ResponseReader {
    pub(super) limits: ReplyLimits,
    /// Whether the request's method is `HEAD`.
    is_head: bool,
    /// Set for a gateway.
    responder: Option<Arc<dyn Responder>>,
    clock: CpuClock,
    is_streaming: AtomicBool,
    awaits_client: AtomicBool,
}

impl ResponseReader {
    pub(super) fn new(
        limits: ReplyLimits,
        is_head: bool,
        responder: Option<Arc<dyn Responder>>,
        clock: CpuClock,
    ) -> ResponseReader {
        let (is_streaming, awaits_client) = Default::default();
        ResponseReader { limits, is_head, responder, clock, is_streaming, awaits_client }
    }

    /// Returns whether a response with this status may declare the length of a body that it does not send.
    pub(super) fn has_no_body(&self, status: u16) -> bool {
        self.is_head || status == http::StatusCode::NOT_MODIFIED
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.is_streaming.load(Ordering::Relaxed)
    }

    /// Reads a response to its end. Returns only the head if the response was streamed.
    pub(super) async fn read<B>(&self, response: http::Response<B>) -> Result<Reply, CallError>
    where
        B: Body<Data = Bytes>,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (parts, body) = response.into_parts();
        let mut reply = reply_from_head(parts)?;
        let has_no_body = self.has_no_body(reply.status);
        let mut body = pin!(body);
        let buffering_end = Instant::now() + BUFFERING_MAX;
        while reply.body.len() as u64 <= self.limits.reply_bytes {
            let part = next_part(body.as_mut(), has_no_body);
            let part = match self.responder {
                Some(_) => timeout_at(buffering_end.min(Instant::now() + BODY_PAUSE_MAX), part).await,
                None => Ok(part.await),
            };
            let Ok(part) = part else { break };
            match part? {
                BodyPart::Data(data) => reply.body.extend_from_slice(&data),
                BodyPart::Trailers(trailers) => {
                    return self.limits.check(Reply { trailers, ..reply }).map_err(CallError::Limit);
                }
                BodyPart::End => return self.limits.check(reply).map_err(CallError::Limit),
            }
        }
        let Some(responder) = self.responder.clone() else {
            return Err(CallError::Limit(LimitHit::Reply(self.limits.reply_bytes)));
        };

        let start = std::mem::take(&mut reply.body);
        let head = self.limits.check(reply).map_err(CallError::Limit)?;
        self.is_streaming.store(true, Ordering::Relaxed);
        let mut sink = responder.start_stream(Reply { body: start, ..head.clone() });
        loop {
            // A body can have any size, so the CPU time limit applies to each part.
            self.clock.reset_usage();
            let part = next_part(body.as_mut(), has_no_body).await?;
            let is_last = part == BodyPart::End;
            self.awaits_client.store(true, Ordering::Relaxed);
            let is_sent = sink.send(part).await;
            self.awaits_client.store(false, Ordering::Relaxed);
            // Dropping the body fails the guest's next write.
            if is_last || !is_sent {
                return Ok(head);
            }
        }
    }

    /// Awaits a future that [reads](Self::read), or returns `None` as soon as it waits for the guest.
    pub(super) async fn unless_starved<F: Future + Unpin>(&self, read: &mut F) -> Option<F::Output> {
        poll_fn(|context| match Pin::new(&mut *read).poll(context) {
            Poll::Pending if !self.awaits_client.load(Ordering::Relaxed) => Poll::Ready(None),
            poll => poll.map(Some),
        })
        .await
    }

    /// Awaits the work that a guest does after its response. A gateway's client does not wait for it long.
    pub(super) async fn await_guest<T>(
        &self,
        result: &Result<Reply, CallError>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        if let Some(output) = poll_immediate(&mut work).await {
            return output;
        }
        if let (Some(responder), Ok(reply), false) = (&self.responder, result, self.is_streaming()) {
            match timeout(CLEANUP_WAIT, &mut work).await {
                Ok(output) => return output,
                Err(_) => responder.send_complete(reply.clone()),
            }
        }
        work.await
    }
}

/// Returns the next part of a response body. With `has_no_body`, a body that is too short is not an error.
pub(super) async fn next_part<B>(mut body: Pin<&mut B>, has_no_body: bool) -> Result<BodyPart, CallError>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match poll_fn(|context| body.as_mut().poll_frame(context)).await {
        None => Ok(BodyPart::End),
        Some(Err(_)) if has_no_body => Ok(BodyPart::End),
        Some(Err(error)) => no_response(body_error_message(&*error.into())),
        Some(Ok(frame)) => Ok(match frame.into_data() {
            Ok(data) => BodyPart::Data(data),
            Err(frame) => BodyPart::Trailers(frame.trailers_ref().map(fields::from_http).unwrap_or_default()),
        }),
    }
}
