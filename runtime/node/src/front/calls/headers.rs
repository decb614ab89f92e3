//! Which headers pass between callers and guests.

use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use shardloom_control::AccessTokens;
use shardloom_host::fields;
use shardloom_protocol::call::Given;
use shardloom_sharding::ids::Epoch;

use crate::access::token_secret;
use crate::calls::outcome::Place;
use crate::view::View;

/// The start of the names that are ours.
const OWN_PREFIX: &str = "shardloom-";
/// How long the caller waits, in milliseconds.
pub const TIMEOUT_MS: &str = "shardloom-timeout-ms";
/// Which node ran the call.
const NODE: HeaderName = HeaderName::from_static("shardloom-node");
/// Where that node answers clients: who comes again with the same key may go there at once.
const NODE_HTTP: HeaderName = HeaderName::from_static("shardloom-node-http");
/// On which shard.
const SHARD: HeaderName = HeaderName::from_static("shardloom-shard");
/// Under which epoch.
const EPOCH: HeaderName = HeaderName::from_static("shardloom-epoch");
/// Which version of the workload.
const VERSION: HeaderName = HeaderName::from_static("shardloom-workload-version");

/// The answer was made for an earlier request under the same idempotency key.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// Headers that a node adds to most responses: where the call ran, and type and length of the body.
const ADDED_MAX: usize = 7;

/// Headers that belong to one connection, and those that the guest's own interface replaces.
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

/// Headers of a response that act on all workloads, since they have one origin.
const OF_ORIGIN: [&str; 5] =
    ["alt-svc", "clear-site-data", "nel", "service-worker-allowed", "strict-transport-security"];

fn passes(name: &str) -> bool {
    !HOP_BY_HOP.contains(&name) && !name.starts_with(OWN_PREFIX) && name != REPLAYED.as_str()
}

/// The caller's headers for the guest: without hop-by-hop ones, those that `connection` names, ours, and a
/// token of the API. Of several `authorization` it gets the first one: nodes check no other.
pub fn for_guest(headers: &HeaderMap, tokens: &AccessTokens) -> Vec<(String, String)> {
    let named: Vec<String> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    let mut passed: Vec<(String, String)> = Vec::with_capacity(headers.len());
    let checked = headers.get(header::AUTHORIZATION);
    for (name, value) in headers {
        if name == header::AUTHORIZATION && !checked.is_some_and(|checked| std::ptr::eq(checked, value)) {
            continue;
        }
        let dropped = !passes(name.as_str()) || named.iter().any(|dropped| dropped == name.as_str());
        if dropped || (name == header::AUTHORIZATION && token_secret::shows_token(value.as_bytes(), tokens)) {
            continue;
        }
        let value = fields::to_text(value.as_bytes());
        match passed.last_mut() {
            // HTTP/2 may send each cookie in a line of its own, which no other reader expects. They come one
            // after another.
            Some((last, cookies)) if name == header::COOKIE && last == name.as_str() => {
                cookies.extend(["; ", &value]);
            }
            _ => passed.push((name.as_str().to_owned(), value)),
        }
    }
    passed
}

/// The guest's headers for the caller: what is not a valid header, or not the guest's to set, is left out.
///
/// `default_type` is the type of a body that the guest names none for.
pub fn from_guest(headers: Vec<(String, String)>, default_type: Option<&'static str>) -> HeaderMap {
    let mut passed = HeaderMap::with_capacity(headers.len() + ADDED_MAX);
    for (name, value) in headers {
        match (HeaderName::try_from(name), HeaderValue::from_bytes(&fields::to_bytes(&value))) {
            (Ok(name), Ok(value)) if passes(name.as_str()) && !OF_ORIGIN.contains(&name.as_str()) => {
                passed.append(name, value);
            }
            _ => {}
        }
    }
    if let Some(kind) = default_type.filter(|_| !passed.contains_key(header::CONTENT_TYPE)) {
        passed.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    }
    passed
}

/// Those of a response that a node has set.
pub fn own(headers: &HeaderMap) -> HeaderMap {
    let is_own = |name: &HeaderName| name.as_str().starts_with(OWN_PREFIX) || *name == REPLAYED;
    let kept = headers.iter().filter(|(name, _)| is_own(name) || *name == header::RETRY_AFTER);
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Adds where a call ran.
pub fn add_place(headers: &mut HeaderMap, place: &Place, view: &View) {
    if let Ok(node) = HeaderValue::try_from(place.node.to_string()) {
        headers.insert(NODE, node);
    }
    let member = view.members.get(&place.node);
    if let Some(Ok(address)) = member.map(|member| HeaderValue::try_from(&member.http)) {
        headers.insert(NODE_HTTP, address);
    }
    headers.insert(SHARD, HeaderValue::from(place.shard.0));
    add_epoch(headers, place.epoch);
    headers.insert(VERSION, HeaderValue::from(place.version));
    if place.given == Given::Before {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
}

/// Adds the epoch that an answer rests on.
pub fn add_epoch(headers: &mut HeaderMap, epoch: Epoch) {
    headers.insert(EPOCH, HeaderValue::from(epoch.0));
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;

    use super::*;

    #[test]
    fn hop_by_hop_own_and_token_headers_stay_behind() {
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
        let kept = vec![("x-kept".to_owned(), "grüße".to_owned())];
        assert_eq!(for_guest(&headers, &AccessTokens::default()), kept);
        headers.clear();
        for cookie in ["a=1", "b=2"] {
            headers.append("cookie", HeaderValue::from_static(cookie));
        }
        let joined = vec![("cookie".to_owned(), "a=1; b=2".to_owned())];
        assert_eq!(for_guest(&headers, &AccessTokens::default()), joined);
        headers.insert("x-bad", HeaderValue::from_bytes(b"\xff").unwrap());
        let passed = for_guest(&headers, &AccessTokens::default());
        assert_eq!(from_guest(passed, None)["x-bad"].as_bytes(), b"\xff", "whatever it means");
    }

    #[test]
    fn a_guest_never_sees_a_token_of_the_api_but_sees_any_other() {
        let tokens = AccessTokens::founded(Digest(token_secret::digest(b"secret")), 1);
        let with = |value| HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static(value))]);
        for shown in
            ["Bearer secret", "Bearer  secret", "secret", "Bearer other, Bearer secret", "Bearer\tsecret"]
        {
            assert_eq!(for_guest(&with(shown), &tokens), vec![], "{shown:?}");
        }
        assert_eq!(for_guest(&with("Bearer other"), &tokens).len(), 1);
        let mut two = with("Bearer other");
        two.append(header::AUTHORIZATION, HeaderValue::from_static("Bearer secret"));
        assert_eq!(for_guest(&two, &tokens), vec![("authorization".into(), "Bearer other".into())]);
    }

    #[test]
    fn a_guest_cannot_set_what_is_not_its_own() {
        let pairs = [
            ("shardloom-node", "x"),
            ("clear-site-data", "\"*\""),
            // A service worker of `/` would have the web page of the node in its hands.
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
