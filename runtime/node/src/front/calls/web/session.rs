//! Sessions that a component names itself, in a header or cookie of its response.
//!
//! The first request of a session has no key: it gets one, and what the component keeps for the session lies
//! there. So that the next requests find it, the node puts the key behind the name in the response, and takes
//! it away again from each request. The component sees its own names alone.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use sha2::{Digest, Sha256};
use shardloom_protocol::key_from::KeyFrom;

use crate::front::calls::Target;

/// Between the component's name of a session and its key. Cookies and headers may have it.
const MARK: char = '~';

/// Hexadecimal digits of such a key: none is drawn twice.
const KEY_CHARS: usize = 16;

/// Where a request's session has its name, and its key.
pub(crate) struct Session {
    part: KeyFrom,
    key: String,
}

/// The key that such a session gets by this text.
pub(crate) fn key(text: &str) -> String {
    let digest: [u8; 32] = Sha256::digest(text).into();
    digest[..KEY_CHARS / 2].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The component's name of a session, and its key, if a node has put one there.
pub(crate) fn divided(value: &str) -> Option<(&str, &str)> {
    let is_digit = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    value.rsplit_once(MARK).filter(|(_, key)| key.len() == KEY_CHARS && key.chars().all(is_digit))
}

/// Takes the key out of a request's headers, where components name their sessions.
pub(crate) fn begin(target: &Target, headers: &mut HeaderMap) -> Option<Session> {
    let Some(KeyFrom::FromResponse(part)) = &target.key_from else { return None };
    let own = |value: &str| divided(value).map(|(own, _)| own.to_owned());
    match part.as_ref() {
        KeyFrom::Cookie(name) => change(headers, &header::COOKIE, |line| {
            let pairs =
                line.split(';').map(|pair| with_cookie(pair, name, own).unwrap_or_else(|| pair.to_owned()));
            Some(pairs.collect::<Vec<_>>().join(";"))
        }),
        part => change_header(part, headers, own),
    }
    Some(Session { part: part.as_ref().clone(), key: target.key.clone() })
}

impl Session {
    /// Puts the key behind the name, if the response gives one.
    pub(crate) fn name(&self, headers: &mut HeaderMap) {
        // An empty value takes a cookie back.
        let named = |value: &str| (!value.is_empty()).then(|| format!("{value}{MARK}{}", self.key));
        match &self.part {
            KeyFrom::Cookie(name) => change(headers, &header::SET_COOKIE, |line| {
                let (pair, attributes) = line.split_at(line.find(';').unwrap_or(line.len()));
                with_cookie(pair, name, named).map(|pair| pair + attributes)
            }),
            part => change_header(part, headers, named),
        }
    }
}

/// A pair of a cookie's name and value with another value, if it is that cookie.
fn with_cookie(pair: &str, name: &str, value: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (given, old) = pair.split_once('=').filter(|(given, _)| given.trim() == name)?;
    value(old.trim()).map(|new| format!("{given}={new}"))
}

fn change_header(part: &KeyFrom, headers: &mut HeaderMap, new: impl Fn(&str) -> Option<String>) {
    if let KeyFrom::Header(name) = part
        && let Ok(name) = name.parse()
    {
        change(headers, &name, new);
    }
}

/// Gives lines of a header new values; those for which there is none stay.
fn change(headers: &mut HeaderMap, name: &HeaderName, new: impl Fn(&str) -> Option<String>) {
    let lines: Vec<HeaderValue> = headers.get_all(name).iter().cloned().collect();
    headers.remove(name);
    for line in lines {
        let changed = std::str::from_utf8(line.as_bytes()).ok().and_then(&new);
        headers.append(name.clone(), changed.and_then(|text| text.parse().ok()).unwrap_or(line));
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::call::HttpTarget;

    use super::*;
    use crate::calls::errand::Errand;

    const KEY: &str = "00112233445566ff";

    fn target(from: &str) -> Target {
        Target {
            workload: "w".into(),
            key: KEY.into(),
            method: "GET".into(),
            key_from: Some(from.parse().unwrap()),
            http: None::<HttpTarget>,
            errand: Errand::Call,
            told: Vec::new(),
            is_preflight: false,
        }
    }

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    /// What the component sees of a request, and its caller of a response.
    fn seen(
        from: &str,
        request: &[(&'static str, &str)],
        response: &[(&'static str, &str)],
    ) -> [HeaderMap; 2] {
        let (mut request, mut response) = (headers(request), headers(response));
        if let Some(session) = begin(&target(from), &mut request) {
            session.name(&mut response);
        }
        [request, response]
    }

    #[test]
    fn the_component_sees_its_own_names_and_callers_the_key_behind_them() {
        let carried = format!("s~1~{KEY}");
        let from = "header:mcp-session-id,from-response";
        let line = |value: &'static str| [("mcp-session-id", value)];
        let carried = [("mcp-session-id", carried.as_str())];
        assert_eq!(seen(from, &carried, &line("s~1")), [headers(&line("s~1")), headers(&carried)]);
        let cookies = [("cookie", format!("a=b~{KEY}; sid=s~{KEY}; c"))];
        let cookies = cookies.each_ref().map(|(name, value)| (*name, value.as_str()));
        let given = [
            ("set-cookie", "a=1; Path=/"),
            ("set-cookie", "sid=s; Path=/; HttpOnly"),
            ("set-cookie", "sid="),
        ];
        let [request, response] = seen("cookie:sid,from-response", &cookies, &given);
        assert_eq!(request["cookie"], format!("a=b~{KEY}; sid=s; c"));
        let lines: Vec<_> = response.get_all("set-cookie").iter().collect();
        assert_eq!(lines, ["a=1; Path=/", &format!("sid=s~{KEY}; Path=/; HttpOnly"), "sid="]);
        // Elsewhere values are left alone.
        assert_eq!(seen("cookie:sid", &cookies, &given), [headers(&cookies), headers(&given)]);
    }

    #[test]
    fn only_what_a_node_has_put_there_is_a_key() {
        assert_eq!(divided("s~0011223344556677"), Some(("s", "0011223344556677")));
        for value in ["s", "s~", "s~00", "s~0011223344556677~", "s~001122334455667G", "0011223344556677"] {
            assert_eq!(divided(value), None, "{value}");
        }
        assert_eq!(divided(&format!("s~{}", key("any text"))).map(|(own, _)| own), Some("s"));
    }
}
