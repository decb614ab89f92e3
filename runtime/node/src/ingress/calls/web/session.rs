//! Sessions whose ID the component assigns itself, in a response header or cookie.
//!
//! The first request of a session has no key, so it gets a generated one, under which the component stores
//! the session's state. To route later requests there, the node appends the key to the session ID in the
//! response, and strips it from each request. The component only sees its own IDs.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use shardloom_protocol::key_from::KeyFrom;

use crate::ingress::calls::CallTarget;

/// Separates the component's session ID from the key. Valid in both cookies and headers.
const SEPARATOR: char = '~';

/// Number of hex digits in a session key, enough to avoid collisions.
const KEY_CHARS: usize = 16;

/// The location of a request's session ID, and the session's key.
pub(crate) struct Session {
    part: KeyFrom,
    key: String,
}

/// Derives a session key from `text`.
pub(crate) fn derive_key(text: &str) -> String {
    let digest: [u8; 32] = Sha256::digest(text).into();
    HEXLOWER.encode(&digest[..KEY_CHARS / 2])
}

/// Splits a value into the component's session ID and the key, if a node has appended one.
pub(crate) fn split_key(value: &str) -> Option<(&str, &str)> {
    let is_digit = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    value.rsplit_once(SEPARATOR).filter(|(_, key)| key.len() == KEY_CHARS && key.chars().all(is_digit))
}

/// Strips the key from the session ID in a request's headers, if the component assigns session IDs.
pub(crate) fn strip_key(target: &CallTarget, headers: &mut HeaderMap) -> Option<Session> {
    let Some(KeyFrom::FromResponse(part)) = &target.key_from else { return None };
    let session_id = |value: &str| split_key(value).map(|(session_id, _)| session_id.to_owned());
    match part.as_ref() {
        KeyFrom::Cookie(name) => map_header(headers, &header::COOKIE, |line| {
            let pairs = line
                .split(';')
                .map(|pair| map_cookie(pair, name, session_id).unwrap_or_else(|| pair.to_owned()));
            Some(pairs.collect::<Vec<_>>().join(";"))
        }),
        part => map_key_header(part, headers, session_id),
    }
    Some(Session { part: part.as_ref().clone(), key: target.key.clone() })
}

impl Session {
    /// Appends the key to the session ID, if the response sets one.
    pub(crate) fn append_key(&self, headers: &mut HeaderMap) {
        // An empty value deletes a cookie.
        let with_key = |value: &str| (!value.is_empty()).then(|| format!("{value}{SEPARATOR}{}", self.key));
        match &self.part {
            KeyFrom::Cookie(name) => map_header(headers, &header::SET_COOKIE, |line| {
                let (pair, attributes) = line.split_at(line.find(';').unwrap_or(line.len()));
                map_cookie(pair, name, with_key).map(|pair| pair + attributes)
            }),
            part => map_key_header(part, headers, with_key),
        }
    }
}

/// Replaces the value of a `name=value` cookie pair, if it has the given name.
fn map_cookie(pair: &str, name: &str, value: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (cookie_name, old_value) =
        pair.split_once('=').filter(|(cookie_name, _)| cookie_name.trim() == name)?;
    value(old_value.trim()).map(|new| format!("{cookie_name}={new}"))
}

fn map_key_header(part: &KeyFrom, headers: &mut HeaderMap, rewrite: impl Fn(&str) -> Option<String>) {
    if let KeyFrom::Header(name) = part
        && let Ok(name) = name.parse()
    {
        map_header(headers, &name, rewrite);
    }
}

/// Replaces each value of a header with the result of `rewrite`. Values for which it returns `None` are kept.
fn map_header(headers: &mut HeaderMap, name: &HeaderName, rewrite: impl Fn(&str) -> Option<String>) {
    let lines: Vec<HeaderValue> = headers.get_all(name).iter().cloned().collect();
    headers.remove(name);
    for line in lines {
        let new_value = std::str::from_utf8(line.as_bytes()).ok().and_then(&rewrite);
        headers.append(
            name.clone(),
            new_value.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok()).unwrap_or(line),
        );
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::call::HttpTarget;
    use shardloom_protocol::operation::Operation;

    use super::*;

    const KEY: &str = "00112233445566ff";

    fn target(key_from: &str) -> CallTarget {
        CallTarget {
            workload: "w".into(),
            key: KEY.into(),
            method: "GET".into(),
            key_from: Some(key_from.parse().unwrap()),
            http: None::<HttpTarget>,
            operation: Operation::Call,
            forwarded_headers: Vec::new(),
            is_preflight: false,
            is_loopback: false,
            gateway: None,
        }
    }

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    /// Returns the request as the component sees it, and the response as the caller sees it.
    fn round_trip(
        key_from: &str,
        request: &[(&'static str, &str)],
        response: &[(&'static str, &str)],
    ) -> [HeaderMap; 2] {
        let (mut request, mut response) = (headers(request), headers(response));
        if let Some(session) = strip_key(&target(key_from), &mut request) {
            session.append_key(&mut response);
        }
        [request, response]
    }

    #[test]
    fn key_is_hidden_from_component() {
        let carried = format!("s~1~{KEY}");
        let key_from = "header:mcp-session-id,from-response";
        let line = |value: &'static str| [("mcp-session-id", value)];
        let carried = [("mcp-session-id", carried.as_str())];
        assert_eq!(round_trip(key_from, &carried, &line("s~1")), [headers(&line("s~1")), headers(&carried)]);
        let cookies = [("cookie", format!("a=b~{KEY}; sid=s~{KEY}; c"))];
        let cookies = cookies.each_ref().map(|(name, value)| (*name, value.as_str()));
        let cookie_headers = [
            ("set-cookie", "a=1; Path=/"),
            ("set-cookie", "sid=s; Path=/; HttpOnly"),
            ("set-cookie", "sid="),
        ];
        let [request, response] = round_trip("cookie:sid,from-response", &cookies, &cookie_headers);
        assert_eq!(request["cookie"], format!("a=b~{KEY}; sid=s; c"));
        let lines: Vec<_> = response.get_all("set-cookie").iter().collect();
        assert_eq!(lines, ["a=1; Path=/", &format!("sid=s~{KEY}; Path=/; HttpOnly"), "sid="]);
        // Without `from-response`, values are unchanged.
        assert_eq!(
            round_trip("cookie:sid", &cookies, &cookie_headers),
            [headers(&cookies), headers(&cookie_headers)]
        );
    }

    #[test]
    fn only_valid_suffix_is_a_key() {
        assert_eq!(split_key("s~0011223344556677"), Some(("s", "0011223344556677")));
        for value in ["s", "s~", "s~00", "s~0011223344556677~", "s~001122334455667G", "0011223344556677"] {
            assert_eq!(split_key(value), None, "{value}");
        }
        assert_eq!(
            split_key(&format!("s~{}", derive_key("any text"))).map(|(session_id, _)| session_id),
            Some("s")
        );
    }
}
