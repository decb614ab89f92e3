//! The WebSocket opening handshake (RFC 6455, section 4), including origin checks and token extraction.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_protocol::call::GuestReply;
use shardloom_protocol::gateway::GatewayCaller;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::socket::{self, Opening};
use super::subscription::{StoredRequest, Subscription};
use crate::ingress::calls::{CallTarget, respond};
use crate::ingress::connection::takeover::{SubscriberResponse, Takeover};
use crate::ingress::cross_origin::matches_origin;
use crate::ingress::forwarded::ForwardingInfo;
use crate::ingress::hosts::authority_of;
use crate::server::NodeServer;

/// The subprotocol that a client offers alongside its token, so that the server has one to select.
const SUBPROTOCOL: &str = "shardloom";
/// The prefix of a subprotocol that carries a bearer token.
const BEARER_PREFIX: &str = "shardloom.bearer.";
/// The protocol version defined by RFC 6455.
const VERSION: &str = "13";

/// Returns whether the client requests a WebSocket.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Opens a WebSocket, or returns an error response.
pub(crate) async fn open(
    server: Arc<NodeServer>,
    target: CallTarget,
    request: Request,
    started: Instant,
) -> Response {
    let view = server.router.view_for_workload(&target.workload).await;
    let version = server.router.version_by_name(&view, &target.workload, &target.key).await;
    drop(view);
    let accept = match version.and_then(|version| check_handshake(&server, &version, &request)) {
        Ok(accept) => accept,
        Err(problem) => return ([(header::SEC_WEBSOCKET_VERSION, VERSION)], problem).into_response(),
    };
    let (mut headers, workload) = (request.into_parts().0.headers, target.workload.clone());
    let offered_protocols = extract_token(&mut headers);
    let (subscription, query_response) =
        match Subscription::open(StoredRequest::new(Arc::clone(&server), target, headers).for_socket(), None)
            .await
        {
            Ok(opened) => opened,
            Err(result) => return respond(&server, &workload, *result, None, started),
        };
    let first = query_response
        .result
        .as_ref()
        .ok()
        .filter(|_| !subscription.has_hooks)
        .and_then(socket::opening_message);
    let share = server.router.in_flight.share_of(&subscription.request.target.workload);
    let Ok(first) = first.map(|message| message.track(&share)).transpose() else {
        return Problem::new(Code::Overloaded, "too many unread replies on this node").into_response();
    };
    let waits_for_connect = query_response.result.as_ref().is_ok_and(GuestReply::delays_handshake);
    let opening = if waits_for_connect { Opening::AfterConnect } else { Opening::Now(first) };
    let mut response = respond(&server, &workload, Ok(query_response), None, started);
    (*response.status_mut(), *response.body_mut()) = (StatusCode::SWITCHING_PROTOCOLS, Body::empty());
    let headers = response.headers_mut();
    for name in [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::SEC_WEBSOCKET_EXTENSIONS] {
        headers.remove(name);
    }
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    if offered_protocols.iter().any(|protocol| protocol == SUBPROTOCOL) {
        headers.entry(header::SEC_WEBSOCKET_PROTOCOL).or_insert(HeaderValue::from_static(SUBPROTOCOL));
    }
    let handler = move |connection| socket::serve(connection, subscription, opening).boxed();
    response.extensions_mut().insert(Takeover::new(Box::new(handler)));
    response.extensions_mut().insert(SubscriberResponse);
    response
}

/// Validates the handshake and its origin, and returns the `sec-websocket-accept` value.
fn check_handshake(
    server: &NodeServer,
    version: &Workload,
    request: &Request,
) -> Result<HeaderValue, Problem> {
    let headers = request.headers();
    let is_supported = request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == VERSION);
    let accept = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| is_supported);
    let accept = accept.and_then(|key| HeaderValue::try_from(derive_accept_key(key.as_bytes())).ok());
    let message =
        "a WebSocket handshake must be an HTTP/1.1 GET with sec-websocket-key and sec-websocket-version: 13";
    let accept = accept.ok_or_else(|| Problem::new(Code::BadRequest, message))?;
    // A forwarded handshake has passed the check with the gateway's origins.
    if request.extensions().get::<Arc<GatewayCaller>>().is_some() {
        return Ok(accept);
    }
    // Browsers let any page open a WebSocket with the visitor's cookies and read from it.
    match headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or_default()) {
        Some(origin) if !is_origin_allowed(server, version, request, origin) => Err(Problem::new(
            Code::Forbidden,
            "this origin is not allowed to open WebSockets: allow it with --origin",
        )),
        _ => Ok(accept),
    }
}

pub(crate) fn is_origin_allowed(
    server: &NodeServer,
    version: &Workload,
    request: &Request,
    origin: &str,
) -> bool {
    let (proxies, node_origins) =
        server.http.get().map(|http| (&http.trusted_proxies[..], &http.origins[..])).unwrap_or_default();
    let workload_origins = version.spec.origins.iter();
    let mut allowed_origins = node_origins
        .iter()
        .map(String::as_str)
        .chain(workload_origins.map(|allowed_origins| allowed_origins.as_str()));
    let host = ForwardingInfo::from_request(request, proxies).host;
    let host = host.as_deref().or(authority_of(request));
    let is_same_origin =
        origin.split_once("://").zip(host).is_some_and(|((_, from), host)| from.eq_ignore_ascii_case(host));
    // As in CORS, `*` does not cover requests with cookies.
    is_same_origin
        || allowed_origins.any(|allowed_origins| {
            matches_origin(allowed_origins, origin)
                || (allowed_origins == "*" && !request.headers().contains_key(header::COOKIE))
        })
}

/// Moves a token from the subprotocols to the `authorization` header, and returns the remaining subprotocols.
fn extract_token(headers: &mut HeaderMap) -> Vec<String> {
    let lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|line| line.to_str().ok());
    let offered_protocols = lines.flat_map(|line| line.split(',')).map(|protocol| protocol.trim().to_owned());
    let (tokens, other_protocols): (Vec<String>, Vec<String>) =
        offered_protocols.partition(|protocol| protocol.starts_with(BEARER_PREFIX));
    let Some(token) = tokens.first().and_then(|token| token.strip_prefix(BEARER_PREFIX)) else {
        return other_protocols;
    };
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let rewritten_headers = [
        (header::AUTHORIZATION, format!("Bearer {token}")),
        (header::SEC_WEBSOCKET_PROTOCOL, other_protocols.join(", ")),
    ];
    for (name, value) in rewritten_headers {
        if let Ok(value) = HeaderValue::try_from(value.into_bytes()) {
            headers.insert(name, value);
        }
    }
    other_protocols
}
