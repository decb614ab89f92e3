//! Filters the headers and trailers that pass between callers and guests.

use std::convert::Infallible;
use std::fmt::{Display, Write};

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use shardloom::access::token_secret;
use shardloom::calls::outcome::CallLocation;
use shardloom::problem::{Code, NodeResponseMarker, Problem};
use shardloom::view::View;
use shardloom_api::calls::{CLUSTER_HEADER, LAYOUT_HEADER};
use shardloom_control::AccessTokens;
use shardloom_host::fields;
use shardloom_protocol::call::ReplySource;
use shardloom_sharding::ids::{ClusterId, Epoch};

use super::layout_header;

/// The prefix of Shardloom's own headers.
const OWN_PREFIX: &str = "shardloom-";
/// The caller's timeout, in milliseconds.
pub const TIMEOUT_MS: &str = "shardloom-timeout-ms";
const CLUSTER: HeaderName = HeaderName::from_static(CLUSTER_HEADER);
/// The prefix of a subprotocol that carries the cluster ID. Browsers cannot set headers on a WebSocket.
const CLUSTER_SUBPROTOCOL_PREFIX: &str = "shardloom.cluster.";
/// The node that ran the call.
const NODE: HeaderName = HeaderName::from_static("shardloom-node");
/// That node's HTTP address. A client can send later calls for the same key there directly.
const NODE_HTTP: HeaderName = HeaderName::from_static("shardloom-node-http");
/// The shard that the call ran on.
const SHARD: HeaderName = HeaderName::from_static("shardloom-shard");
/// The shards of the workload, unless it has the default layout.
const LAYOUT: HeaderName = HeaderName::from_static(LAYOUT_HEADER);
/// The epoch that the call ran in.
const EPOCH: HeaderName = HeaderName::from_static("shardloom-epoch");
/// The workload version that ran the call.
const VERSION: HeaderName = HeaderName::from_static("shardloom-workload-version");

/// Marks a reply that was stored for an earlier request with the same idempotency key.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// Number of headers that a node adds to most responses: where the call ran, and the body's type and length.
const ADDED_MAX: usize = 8;
/// The usual total size of the values that say where a call ran.
const LOCATION_BYTES: usize = 96;

/// Hop-by-hop headers, and headers that the guest interface replaces.
const HOP_BY_HOP: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "trailers",
    "transfer-encoding",
    "upgrade",
];

/// Response headers that would affect all workloads, since they share one origin.
const ORIGIN_WIDE: [&str; 5] =
    ["alt-svc", "clear-site-data", "nel", "service-worker-allowed", "strict-transport-security"];

/// A response extension with the [`ORIGIN_WIDE`] headers that a guest has set. A gateway with an origin of
/// its own gets them back.
#[derive(Clone, Default)]
pub(super) struct OriginWideHeaders(pub(super) Vec<(HeaderName, HeaderValue)>);

fn is_forwardable(name: &str) -> bool {
    !HOP_BY_HOP.contains(&name) && !name.starts_with(OWN_PREFIX) && name != REPLAYED.as_str()
}

/// Returns the request headers to pass to the guest. Removes hop-by-hop headers, headers listed in
/// `connection`, Shardloom's own headers and API tokens. Keeps only the first `authorization` header, because
/// nodes check no other.
pub fn for_guest(headers: &HeaderMap, tokens: &AccessTokens) -> Vec<(String, String)> {
    let connection_options: Vec<String> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    let mut forwarded_fields: Vec<(String, String)> = Vec::with_capacity(headers.len());
    let authorization = headers.get(header::AUTHORIZATION);
    for (name, value) in headers {
        if name == header::AUTHORIZATION
            && !authorization.is_some_and(|authorization| std::ptr::eq(authorization, value))
        {
            continue;
        }
        let is_dropped = !is_forwardable(name.as_str())
            || connection_options.iter().any(|is_dropped| is_dropped == name.as_str());
        if is_dropped
            || (name == header::AUTHORIZATION && token_secret::contains_token(value.as_bytes(), tokens))
        {
            continue;
        }
        let value = fields::to_text(value.as_bytes());
        match forwarded_fields.last_mut() {
            // HTTP/2 may send each cookie as a separate field, which guests do not expect. The iterator
            // yields them consecutively.
            Some((last, cookies)) if name == header::COOKIE && last == name.as_str() => {
                cookies.extend(["; ", &value]);
            }
            _ => forwarded_fields.push((name.as_str().to_owned(), value)),
        }
    }
    forwarded_fields
}

/// Returns the guest's headers to pass to the caller, without invalid headers and headers that a guest may
/// not set.
///
/// `default_type` is the content type to use if the guest sets none.
pub fn from_guest(headers: Vec<(String, String)>, default_type: Option<&'static str>) -> HeaderMap {
    split_from_guest(headers, default_type).0
}

/// Sets a response's headers as [`from_guest`] returns them, and attaches the withheld ones.
pub(super) fn set_from_guest(
    response: &mut Response,
    headers: Vec<(String, String)>,
    default_type: Option<&'static str>,
) {
    let (forwarded_fields, withheld) = split_from_guest(headers, default_type);
    *response.headers_mut() = forwarded_fields;
    if !withheld.is_empty() {
        response.extensions_mut().insert(OriginWideHeaders(withheld));
    }
}

/// Applies the rules for a guest's headers to a response that already has them.
pub(super) fn restrict(response: &mut Response) {
    let is_allowed = |name: &str| is_forwardable(name) && !ORIGIN_WIDE.contains(&name);
    let names = Vec::from_iter(response.headers().keys().filter(|name| !is_allowed(name.as_str())).cloned());
    for name in names {
        if let Some(value) = response.headers_mut().remove(&name)
            && ORIGIN_WIDE.contains(&name.as_str())
        {
            response.extensions_mut().get_or_insert_default::<OriginWideHeaders>().0.push((name, value));
        }
    }
}

fn split_from_guest(
    headers: Vec<(String, String)>,
    default_type: Option<&'static str>,
) -> (HeaderMap, Vec<(HeaderName, HeaderValue)>) {
    let mut forwarded_fields = HeaderMap::with_capacity(headers.len() + ADDED_MAX);
    let mut withheld = Vec::new();
    for (name, value) in headers {
        let value = match value.is_ascii() {
            true => HeaderValue::try_from(value),
            false => HeaderValue::from_bytes(&fields::to_bytes(&value)),
        };
        match (HeaderName::try_from(name), value) {
            (Ok(name), Ok(value)) if ORIGIN_WIDE.contains(&name.as_str()) => withheld.push((name, value)),
            (Ok(name), Ok(value)) if is_forwardable(name.as_str()) => {
                forwarded_fields.append(name, value);
            }
            _ => {}
        }
    }
    if let Some(kind) = default_type.filter(|_| !forwarded_fields.contains_key(header::CONTENT_TYPE)) {
        forwarded_fields.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    }
    (forwarded_fields, withheld)
}

/// Returns the response headers that the node itself has set.
pub fn set_by_node(headers: &HeaderMap) -> HeaderMap {
    let is_own = |name: &HeaderName| name.as_str().starts_with(OWN_PREFIX) || *name == REPLAYED;
    let node_headers = headers.iter().filter(|(name, _)| is_own(name) || *name == header::RETRY_AFTER);
    node_headers.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Adds the headers that say where a call ran.
pub fn add_location(headers: &mut HeaderMap, workload: &str, location: &CallLocation, view: &View) {
    // The values share one allocation.
    let mut buffer = BytesMut::with_capacity(LOCATION_BYTES);
    let mut add = |name, value: &dyn Display| {
        if write!(buffer, "{value}").is_ok()
            && let Ok(value) = HeaderValue::from_maybe_shared(buffer.split().freeze())
        {
            headers.insert(name, value);
        }
    };
    add(CLUSTER, &view.cluster_id);
    add(NODE, &location.node);
    if let Some(member) = view.members.get(&location.node) {
        add(NODE_HTTP, &member.http);
    }
    add(SHARD, &location.shard.0);
    if let Some(workload) = view.workloads.get(workload)
        && let Some(layout) = layout_header::value(workload.spec.layout(), &view.pools)
    {
        add(LAYOUT, &layout);
    }
    add(EPOCH, &location.epoch.0);
    add(VERSION, &location.version);
    if location.reply_source == ReplySource::Before {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
}

/// Adds the cluster's ID to an error of the node itself, which has no location.
pub fn add_cluster_to_error(response: &mut Response, cluster: ClusterId) {
    if response.extensions().get::<NodeResponseMarker>().is_some()
        && let Ok(value) = HeaderValue::try_from(cluster.to_string())
    {
        response.headers_mut().insert(CLUSTER, value);
    }
}

/// Returns the error response if a request is meant for another cluster.
pub fn reject_other_cluster(headers: &HeaderMap, cluster: ClusterId) -> Option<Response> {
    let values =
        |name: HeaderName| headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or_default());
    let offered = values(header::SEC_WEBSOCKET_PROTOCOL)
        .flat_map(|line| line.split(','))
        .filter_map(|protocol| protocol.trim().strip_prefix(CLUSTER_SUBPROTOCOL_PREFIX));
    let expected = values(CLUSTER).chain(offered).find(|id| id.parse::<ClusterId>().ok() != Some(cluster))?;
    let detail = format!("this node belongs to cluster {cluster}, not {expected:?}: check its address");
    Some(Problem::new(Code::WrongCluster, detail).into_response())
}

/// Removes Shardloom's own headers.
pub(super) fn remove_own(headers: &mut HeaderMap) {
    let own = Vec::from_iter(headers.keys().filter(|name| name.as_str().starts_with(OWN_PREFIX)).cloned());
    for name in own {
        headers.remove(name);
    }
}

/// Removes the headers with which a client would go to a shard's owner. A gateway's client cannot use them.
pub(super) fn remove_routing(headers: &mut HeaderMap) {
    for name in [NODE_HTTP, SHARD, LAYOUT, EPOCH] {
        headers.remove(name);
    }
}

/// Adds the epoch that a response is based on.
pub fn add_epoch(headers: &mut HeaderMap, epoch: Epoch) {
    headers.insert(EPOCH, HeaderValue::from(epoch.0));
}

/// Returns whether the client accepts trailers (`te: trailers`).
pub(crate) fn accepts_trailers(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::TE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Sets a response's body, followed by a component's trailers. The body reports no length, because HTTP/1.1
/// only supports trailers after a chunked body, and only those declared in the head.
pub(crate) fn set_body_with_trailers(response: &mut Response, body: Bytes, trailers: Vec<(String, String)>) {
    let trailers = from_guest(trailers, None);
    let names: Vec<&str> = trailers.keys().map(|name| name.as_str()).collect();
    if let Ok(names) = HeaderValue::try_from(names.join(", ")) {
        response.headers_mut().insert(header::TRAILER, names);
    }
    let frames = [Frame::data(body), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    *response.body_mut() = Body::new(StreamBody::new(stream::iter(frames)));
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;

    use super::*;

    #[test]
    fn strips_hop_by_hop_and_own_headers() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "keep-alive, X-Mine"),
            ("x-mine", "1"),
            ("shardloom-timeout-ms", "5"),
            ("transfer-encoding", "chunked"),
            ("x-kept", "grüße"),
        ] {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let expected = vec![("x-kept".to_owned(), "grüße".to_owned())];
        assert_eq!(for_guest(&headers, &AccessTokens::default()), expected);
        headers.clear();
        for cookie in ["a=1", "b=2"] {
            headers.append("cookie", HeaderValue::from_static(cookie));
        }
        let joined_cookies = vec![("cookie".to_owned(), "a=1; b=2".to_owned())];
        assert_eq!(for_guest(&headers, &AccessTokens::default()), joined_cookies);
        headers.insert("x-bad", HeaderValue::from_bytes(b"\xff").unwrap());
        let forwarded_fields = for_guest(&headers, &AccessTokens::default());
        assert_eq!(
            from_guest(forwarded_fields, None)["x-bad"].as_bytes(),
            b"\xff",
            "bytes that are not UTF-8 are preserved"
        );
    }

    #[test]
    fn strips_only_api_tokens() {
        let tokens = AccessTokens::bootstrap(Digest(token_secret::digest(b"secret")), 1);
        let headers_with =
            |value| HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static(value))]);
        for authorization in
            ["Bearer secret", "Bearer  secret", "secret", "Bearer other, Bearer secret", "Bearer\tsecret"]
        {
            assert_eq!(for_guest(&headers_with(authorization), &tokens), vec![], "{authorization:?}");
        }
        assert_eq!(for_guest(&headers_with("Bearer other"), &tokens).len(), 1);
        let mut two_tokens = headers_with("Bearer other");
        two_tokens.append(header::AUTHORIZATION, HeaderValue::from_static("Bearer secret"));
        assert_eq!(for_guest(&two_tokens, &tokens), vec![("authorization".into(), "Bearer other".into())]);
    }

    #[test]
    fn guest_cannot_set_reserved_headers() {
        let pairs = [
            ("shardloom-node", "x"),
            (LAYOUT_HEADER, "0-0"),
            ("clear-site-data", "\"*\""),
            // A service worker with scope `/` would control the node's dashboard.
            ("service-worker-allowed", "/"),
            ("bad name", "x"),
            ("x-a", "1"),
            ("x-a", "2"),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let headers = from_guest(pairs.into(), Some("application/octet-stream"));
        assert_eq!(headers.get_all("x-a").iter().count(), 2);
        assert_eq!(headers.len(), 3, "{headers:?}");
        assert_eq!(headers[header::CONTENT_TYPE], "application/octet-stream");
    }
}
