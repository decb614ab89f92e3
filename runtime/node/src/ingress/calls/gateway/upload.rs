//! Decides whether a gateway gets a request body whole or as a stream.
//!
//! A streamed body occupies an instance for as long as its client takes. Only a share of the instances may
//! wait like this, so that slow clients cannot lock out all others. Further bodies are buffered.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use shardloom::calls::in_flight::InFlightPermit;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_host::{BUFFERED_REQUEST_BYTES_MAX, IncomingBody};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::deadline::Deadline;
use crate::ingress::calls::web::stream::{RESERVED_BYTES, request_body};
use crate::ingress::calls::{self, Fields};
use crate::server::NodeServer;

/// A body of unknown length counts as complete if it ends within this time. Most follow their head at once.
const PROBE_WAIT: Duration = Duration::from_millis(10);
/// The number of frames after which such a body is streamed in any case.
const PROBE_FRAMES_MAX: usize = 4;

pub(super) enum RequestBody {
    Complete { bytes: Bytes, trailers: Fields },
    Streamed(Upload),
}

/// A request body that is still arriving.
pub(super) struct Upload {
    body: Body,
    slow_client: Option<OwnedSemaphorePermit>,
}

/// Shows whether a guest still holds its request body.
pub(super) struct UploadTracker(Weak<Option<OwnedSemaphorePermit>>);

/// Receives a body as far as the handler must wait for it. Also returns its length, if the handler sees one.
pub(super) async fn receive(
    server: &NodeServer,
    version: &Workload,
    headers: &HeaderMap,
    body: Body,
    reservation: &mut InFlightPermit,
) -> Result<(RequestBody, Option<u64>), Problem> {
    let length = calls::content_length(headers)?.filter(|_| headers.contains_key(header::CONTENT_LENGTH));
    if body.is_end_stream() {
        return Ok((RequestBody::Complete { bytes: Bytes::new(), trailers: Fields::new() }, length));
    }
    let body_max = server.limits.body_bytes_max;
    let small_max = body_max.min(BUFFERED_REQUEST_BYTES_MAX as u64);
    let (body, is_small) = match length {
        Some(length) => (body, length <= small_max),
        None => Box::pin(probe(body, small_max)).await,
    };
    if !is_small {
        let slow_client = if version.streams() { None } else { server.gateways.admit_slow_client() };
        if version.streams() || slow_client.is_some() {
            reservation.grow(RESERVED_BYTES)?;
            return Ok((RequestBody::Streamed(Upload { body, slow_client }), length));
        }
        if length > Some(body_max) {
            let message = "too many bodies are being streamed on this node (`limits.gateway_requests_max`)";
            return Err(Problem::new(Code::Overloaded, message));
        }
    }
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let (bytes, trailers) = calls::read_body(body, body_max, idle_max, reservation).await?;
    let length = length.or((!bytes.is_empty()).then_some(bytes.len() as u64));
    Ok((RequestBody::Complete { bytes, trailers }, length))
}

/// Returns the same body, and whether it has ended promptly within `bytes_max`.
async fn probe(mut body: Body, bytes_max: u64) -> (Body, bool) {
    let mut frames = Vec::new();
    let read_to_end = async {
        let mut bytes = 0;
        while frames.len() < PROBE_FRAMES_MAX && bytes <= bytes_max {
            let Some(frame) = body.frame().await else { return true };
            let data_bytes = frame.as_ref().map(|frame| frame.data_ref().map_or(0, Bytes::len)).ok();
            frames.push(frame);
            // A broken body is rejected before the handler runs.
            let Some(data_bytes) = data_bytes else { return true };
            bytes += data_bytes as u64;
        }
        false
    };
    let has_ended = timeout(PROBE_WAIT, read_to_end).await.unwrap_or(false);
    let rest = BodyStream::new(if has_ended { Body::empty() } else { body });
    (Body::new(StreamBody::new(stream::iter(frames).chain(rest))), has_ended)
}

impl Upload {
    /// Returns the body for the guest. Each part of it restarts the timeout.
    pub(super) fn start(self, deadline: Arc<Deadline>) -> (IncomingBody, UploadTracker) {
        let slow_client = Arc::new(self.slow_client);
        let tracker = UploadTracker(Arc::downgrade(&slow_client));
        let state = (request_body(self.body, deadline.idle_max), deadline, slow_client);
        let frames = stream::unfold(state, |(mut body, deadline, slow_client)| async move {
            let frame = deadline.await_upload(body.frame()).await?;
            Some((frame, (body, deadline, slow_client)))
        });
        (StreamBody::new(frames.fuse()).boxed_unsync(), tracker)
    }
}

impl UploadTracker {
    pub(super) fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }
}
