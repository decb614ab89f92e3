//! Serves a feed as server-sent events.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::future::ready;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use futures::stream::{self, StreamExt};
use shardloom::calls::in_flight::InFlightShare;
use shardloom::calls::outcome::CallResponse;
use shardloom::problem::{Code, Problem};
use shardloom_objects::feed::STATE;
use shardloom_protocol::live::FeedEvent;
use tokio::time::Instant;

use super::event_encoder::EventEncoder;
use super::subscription::{ClientCursor, StoredRequest, Subscription, SubscriptionUpdate, is_transient};
use crate::ingress::calls::respond;
use crate::ingress::connection::takeover::SubscriberResponse;

const EVENT_STREAM: &str = "text/event-stream";
/// The header that carries the client's last cursor.
const LAST_EVENT_ID: &str = "last-event-id";
/// Reconnection delay after a transient error, in milliseconds. Randomized so that clients do not all
/// reconnect at once.
const RETRY_MS: RangeInclusive<u32> = 1_000..=5_000;
/// Reconnection delay after a working feed ends, in milliseconds.
const RECONNECT_MS: RangeInclusive<u32> = 250..=1_250;

/// Returns whether the client requests a feed.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let kinds = headers.get_all(header::ACCEPT).iter().filter_map(|line| line.to_str().ok());
    let mut kinds = kinds.flat_map(|line| line.split([',', ';']));
    kinds.any(|kind| kind.trim().eq_ignore_ascii_case(EVENT_STREAM))
}

/// Returns whether a reconnecting subscriber is about to receive a transient error. A browser would stop
/// reconnecting after an error status.
pub(crate) fn is_transient_on_reconnect(headers: &HeaderMap, result: &Result<CallResponse, Problem>) -> bool {
    result.is_err() && is_transient(result) && last_cursor(headers).is_some()
}

fn last_cursor(headers: &HeaderMap) -> Option<ClientCursor> {
    ClientCursor::parse(headers.get(LAST_EVENT_ID)?.to_str().ok()?)
}

/// Subscribes a client and returns the event stream response.
pub(crate) async fn open(stored_request: StoredRequest, headers: &HeaderMap, started: Instant) -> Response {
    let (server, workload) = (Arc::clone(&stored_request.server), stored_request.target.workload.clone());
    let respond = |result| respond(&server, &workload, result, None, started);
    let resume_cursor = last_cursor(headers);
    let (subscription, query_response) =
        match Subscription::open(stored_request, resume_cursor).await.map_err(|result| *result) {
            Ok(opened) => opened,
            Err(result) if is_transient(&result) => {
                let reason =
                    result.as_ref().map_or_else(|problem| &*problem.detail, |_| "the workload is busy");
                let text = format!(
                    ": {}\nretry: {}\n\n",
                    reason.replace(['\r', '\n'], " "),
                    rand::random_range(RETRY_MS)
                );
                return into_event_stream(respond(result), text.into());
            }
            Err(result) => return respond(result),
        };
    let state = query_response.result.as_ref().map(|reply| reply.body.clone()).unwrap_or_default();
    let first = match resume_cursor == Some(subscription.cursor()) {
        // Some clients forget their cursor at the end of a block without an ID.
        true => SubscriptionUpdate::Heartbeat(subscription.cursor()),
        false if str::from_utf8(&state).is_ok() => SubscriptionUpdate::State(subscription.cursor(), state),
        false => {
            let message =
                "the reply is not UTF-8, which a feed requires: encode it as text, or use a WebSocket";
            return respond(Err(Problem::new(Code::BadRequest, message)));
        }
    };
    let in_flight = server.router.in_flight.share_of(&subscription.request.target.workload);
    let mut prefix = format!("retry: {}\n", rand::random_range(RECONNECT_MS));
    let encoders = stream::iter([first])
        .chain(subscription.into_updates())
        .scan((), move |(), update| ready(encode_update(update, std::mem::take(&mut prefix), &in_flight)));
    let parts = encoders.flat_map(stream::iter).map(Ok::<_, Infallible>);
    let mut response = into_event_stream(respond(Ok(query_response)), Body::from_stream(parts));
    response.extensions_mut().insert(SubscriberResponse);
    response
}

/// Encodes an update after `text`. Returns `None` at the end of the subscription.
fn encode_update(
    update: SubscriptionUpdate,
    mut text: String,
    in_flight: &Arc<InFlightShare>,
) -> Option<EventEncoder> {
    let events = match update {
        SubscriptionUpdate::Events(events) => events,
        SubscriptionUpdate::State(cursor, state) => {
            str::from_utf8(&state).ok()?;
            // Like a reply, a large state counts against the in-flight limit until the client has read it.
            let data = in_flight.track_reply(state).ok()?;
            vec![(Some(cursor), FeedEvent { topic: STATE.into(), data, is_binary: false })]
        }
        SubscriptionUpdate::Heartbeat(cursor) => {
            let _ = write!(text, "id: {cursor}\n\n");
            Vec::new()
        }
        SubscriptionUpdate::Closed(_) | SubscriptionUpdate::Connected | SubscriptionUpdate::Close(_) => {
            Vec::new()
        }
        SubscriptionUpdate::End(_) => return None,
    };
    Some(EventEncoder::new(text, events))
}

/// Turns a response into an event stream, keeping the headers that do not describe the original body.
fn into_event_stream(mut response: Response, body: Body) -> Response {
    (*response.status_mut(), *response.body_mut()) = (StatusCode::OK, body);
    let headers = response.headers_mut();
    for name in [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::ETAG, header::TRAILER] {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx buffers the events.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}
