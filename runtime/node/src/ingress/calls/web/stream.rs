//! Streamed requests to wasi:http components. Neither body is ever fully buffered, here or on the way to and
//! from the guest.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use shardloom::admission::KeyPermit;
use shardloom::calls::idempotency;
use shardloom::calls::in_flight::InFlightPermit;
use shardloom::calls::outcome::CallResponse;
use shardloom::calls::request::{CallRequest, StreamedBodies};
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_host::{BodyError, BodyPart, BodyStreams, IncomingBody};
use shardloom_protocol::call::GuestRequest;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::ingress::auth::bearer;
use crate::ingress::calls::{self, AdmittedCall, CallTarget, content_length, grpc, headers};
use crate::server::NodeServer;

/// Bytes that a streamed call counts against the in-flight limit: the amount of both bodies that a connection
/// and a guest buffer at once.
pub(crate) const RESERVED_BYTES: u64 = 512 << 10;

/// Maximum number of response chunks, of about 64 KiB each, queued for the caller. A guest that gets further
/// ahead waits.
pub(crate) const CHUNKS_MAX: usize = 2;

/// Executes a request. Returns the answer, and the response body if the guest streams it. Errors occur before
/// the response head.
pub(crate) async fn execute(
    server: &NodeServer,
    view: &View,
    version: &Arc<Workload>,
    target: CallTarget,
    request: Request,
    started: Instant,
) -> Result<(CallResponse, Option<Body>), Problem> {
    let deadline = started + calls::timeout(&server.timings, version, request.headers())?;
    if request.headers().contains_key(idempotency::HEADER) {
        let message = format!(
            "{} streams its responses, so they cannot be stored for retries: omit {}",
            target.workload,
            idempotency::HEADER
        );
        return Err(Problem::new(Code::BadRequest, message));
    }
    let AdmittedCall { headers: mut guest_headers, identity, permit } =
        calls::admit(server, view, version, &target, request.headers()).await?;
    let reservation = server.router.in_flight.share_of(&version.name).reserve(RESERVED_BYTES)?;
    let declared_length = content_length(request.headers())?;
    if let Some(bytes) = declared_length.filter(|_| request.headers().contains_key(header::CONTENT_LENGTH)) {
        guest_headers.push((header::CONTENT_LENGTH.as_str().to_owned(), bytes.to_string()));
    }
    let idle_max = Duration::from_millis(server.timings.body_idle_ms);
    let (parts, part_receiver) = mpsc::channel(CHUNKS_MAX);
    let (head, body) = request.into_parts();
    let body = request_body(body, idle_max);
    let bodies = Arc::new(StreamedBodies::new(BodyStreams { body, parts, idle_max }));
    let CallTarget { workload, key, key_from, method, http, operation, .. } = target;
    let span = server.router.records.traces.start_call(&workload, &method, &mut guest_headers);
    let request = GuestRequest { key, method, headers: guest_headers, body: Bytes::new(), http };
    let open_call = server.router.register_call();
    let call = CallRequest {
        id: open_call.id(),
        request: Arc::new(request),
        operation,
        identity,
        streamed_bodies: Some(Arc::clone(&bodies)),
        in_flight: None,
        deadline,
    };
    let result = calls::route_call(server, version, key_from.as_ref(), bearer(&head.headers), call).await;
    drop(open_call);
    if let Some(span) = span {
        // The span ends with the response head.
        calls::end_span(span, &result);
    }
    let call_response = result?;
    let body = bodies.is_taken().then(|| match &call_response.result {
        // A Trailers-Only response: the client expects the stream to end with the head.
        Ok(head) if grpc::is_trailers_only(&head.headers) => Body::empty(),
        _ => response_body(part_receiver, reservation, permit, grpc::unfinished_trailers(&head.headers)),
    });
    Ok((call_response, body))
}

/// Streams the request body. Fails if it stalls while the guest is waiting for it.
pub(crate) fn request_body(body: Body, idle_max: Duration) -> IncomingBody {
    let frames = stream::try_unfold(body, move |mut body| async move {
        match timeout(idle_max, body.frame()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(frame))) => Ok(Some((frame, body))),
            Ok(Some(Err(error))) => Err(BodyError::Aborted(error.to_string())),
            Err(_) => Err(BodyError::Idle(idle_max)),
        }
    });
    StreamBody::new(frames).boxed_unsync()
}

/// Streams the guest's response body. Dropping it stops the guest. An unfinished body ends with
/// `unfinished_trailers`, or else with an error.
pub(crate) fn response_body(
    part_receiver: mpsc::Receiver<BodyPart>,
    reservation: InFlightPermit,
    permit: Option<KeyPermit>,
    mut unfinished_trailers: Option<HeaderMap>,
) -> Body {
    let guards = (reservation, permit);
    let parts = stream::try_unfold((part_receiver, guards), |(mut part_receiver, guards)| async move {
        match part_receiver.recv().await {
            Some(BodyPart::Data(bytes)) => Ok(Some((Frame::data(bytes), (part_receiver, guards)))),
            Some(BodyPart::Trailers(fields)) => {
                let trailers = headers::from_guest(fields, None);
                Ok(Some((Frame::trailers(trailers), (part_receiver, guards))))
            }
            Some(BodyPart::End) => Ok(None),
            None => Err(io::Error::other("the component did not finish its response")),
        }
    });
    let frames = parts
        .map(move |part| part.or_else(|error| unfinished_trailers.take().map(Frame::trailers).ok_or(error)));
    Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {

    use super::*;
    use shardloom::calls::in_flight::InFlightLimiter;

    #[tokio::test]
    async fn unfinished_response_fails_and_releases_reservation() {
        let in_flight = InFlightLimiter::new(1, RESERVED_BYTES, Default::default());
        for (last, is_complete) in [(Some(BodyPart::End), true), (None, false)] {
            let (parts, part_receiver) = mpsc::channel(CHUNKS_MAX);
            let body = response_body(
                part_receiver,
                in_flight.share_of("w").reserve(RESERVED_BYTES).unwrap(),
                None,
                None,
            );
            parts.send(BodyPart::Data(Bytes::from_static(b"some"))).await.unwrap();
            if let Some(last) = last {
                parts.send(last).await.unwrap();
            }
            drop(parts);
            assert_eq!(in_flight.calls(), 1);
            assert_eq!(body.collect().await.is_ok(), is_complete);
            assert_eq!(in_flight.calls(), 0);
        }
    }

    #[tokio::test]
    async fn stalled_request_body_fails() {
        let stalled_body = Body::from_stream(stream::pending::<Result<Bytes, io::Error>>());
        let idle_max = Duration::from_millis(20);
        let error = request_body(stalled_body, idle_max).collect().await.unwrap_err();
        assert_eq!(error, BodyError::Idle(idle_max));
    }

    #[tokio::test]
    async fn unfinished_grpc_stream_ends_with_a_status() {
        let request = HeaderMap::from_iter([(header::CONTENT_TYPE, "application/grpc".parse().unwrap())]);
        let (_, part_receiver) = mpsc::channel(1);
        let in_flight = InFlightLimiter::new(1, RESERVED_BYTES, Default::default());
        let reservation = in_flight.share_of("w").reserve(RESERVED_BYTES).unwrap();
        let body = response_body(part_receiver, reservation, None, grpc::unfinished_trailers(&request));
        assert_eq!(body.collect().await.unwrap().trailers().unwrap()["grpc-status"], "10");
    }
}
