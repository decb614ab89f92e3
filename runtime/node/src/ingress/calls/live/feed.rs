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
use shardloom_objects::feed::STATE;
use tokio::time::Instant;

use super::subscription::{ClientCursor, StoredRequest, Subscription, SubscriptionUpdate, is_transient};
use crate::calls::outcome::CallResponse;
use crate::ingress::calls::respond;
use crate::ingress::connection::takeover::SubscriberResponse;
use crate::problem::{Code, Problem};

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
    let mut first = format!("retry: {}\n", rand::random_range(RECONNECT_MS));
    let state = query_response.result.as_ref().map_or(&[][..], |reply| &reply.body);
    match (resume_cursor == Some(subscription.cursor()), str::from_utf8(state)) {
        // Send the ID in the same block: some clients forget their cursor at the end of a block without one.
        (true, _) => first.push_str(&format_heartbeat(subscription.cursor())),
        (false, Ok(state)) => write_event(&mut first, STATE, Some(subscription.cursor()), state),
        (false, Err(_)) => {
            let message =
                "the reply is not UTF-8, which a feed requires: encode it as text, or use a WebSocket";
            return respond(Err(Problem::new(Code::BadRequest, message)));
        }
    }
    // Like a reply, a large state counts against the in-flight limit until the client has read it.
    let in_flight = Arc::clone(&server.router.in_flight);
    let texts = stream::iter([Some(first)]).chain(subscription.into_updates().map(format_update));
    let parts = texts
        .map(move |text| in_flight.track_reply(text?.into()).ok())
        .take_while(|part| ready(part.is_some()));
    let parts = parts.filter_map(|part| ready(part.filter(|part| !part.is_empty()).map(Ok::<_, Infallible>)));
    let mut response = into_event_stream(respond(Ok(query_response)), Body::from_stream(parts));
    response.extensions_mut().insert(SubscriberResponse);
    response
}

/// Formats an update as server-sent events. Returns `None` at the end of the subscription.
fn format_update(update: SubscriptionUpdate) -> Option<String> {
    let mut text = String::new();
    match update {
        SubscriptionUpdate::Events(events) => {
            events.iter().for_each(|(id, event)| write_event(&mut text, &event.topic, *id, &event.data));
        }
        SubscriptionUpdate::State(cursor, state) => {
            write_event(&mut text, STATE, Some(cursor), str::from_utf8(&state).ok()?)
        }
        SubscriptionUpdate::Heartbeat(cursor) => text = format_heartbeat(cursor),
        SubscriptionUpdate::Closed(_) => {}
        SubscriptionUpdate::End(_) => return None,
    }
    Some(text)
}

fn format_heartbeat(cursor: ClientCursor) -> String {
    format!("id: {cursor}\n\n")
}

fn write_event(text: &mut String, name: &str, id: Option<ClientCursor>, data: &str) {
    text.extend(["event: ", name, "\n"]);
    if let Some(id) = id {
        let _ = writeln!(text, "id: {id}");
    }
    // Clients treat CRLF, CR and LF as line ends. Split on all three, or the data could forge events.
    for line in data.split("\r\n").flat_map(|lines| lines.split(['\r', '\n'])) {
        text.extend(["data: ", line, "\n"]);
    }
    text.push('\n');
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_cannot_forge_events() {
        let mut text = String::new();
        write_event(&mut text, "said", None, " a\r\n\revent: x\n");
        assert_eq!(text, "event: said\ndata:  a\ndata: \ndata: event: x\ndata: \n\n");
    }
}
