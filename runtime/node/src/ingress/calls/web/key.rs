//! Extracts the key from an HTTP request according to the workload's `--key-from`.

use std::borrow::Cow;

use axum::http::{HeaderMap, header};
use cookie::Cookie;
use shardloom::calls::idempotency;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::key_from::KeyFrom;

use super::session;
use crate::ingress::calls::percent_decode;

/// Returns the key of a request. `path` is the part after the workload's name, including the leading slash.
///
/// - A missing path segment is the empty key, so that a workload has a root.
/// - A missing header, parameter or cookie is an error. Otherwise all such requests would land on one shard
///   and never find the state stored under a key.
/// - A duplicate is an error too, because the component might use the other value.
/// - If the key is optional, a request without one gets a random key, which spreads such requests over the
///   shards. If it has an idempotency key, that is used instead, since retries may go through any node.
/// - If the component assigns session IDs, the key is the suffix that a node appended to the ID (see
///   `session`).
pub fn find(
    key_from: &KeyFrom,
    path: &str,
    query: Option<&str>,
    headers: &HeaderMap,
) -> Result<String, Problem> {
    let extracted_key = match key_from {
        KeyFrom::OrRandom(part) => match extract(part, path, query, headers)? {
            Some(key) => Some(key),
            None => Some(fallback_key(headers)?),
        },
        KeyFrom::FromResponse(part) => {
            let value = extract(part, path, query, headers)?;
            match value.as_deref().and_then(session::split_key) {
                Some((_, key)) => Some(key.to_owned()),
                None => Some(session::derive_key(&fallback_key(headers)?)),
            }
        }
        _ => extract(key_from, path, query, headers)?,
    };
    extracted_key.ok_or_else(|| {
        let message =
            format!("the request has no {key_from}, which this workload uses as the key (--key-from)");
        Problem::new(Code::BadRequest, message)
    })
}

/// Returns the key that a request specifies itself, if any. Fails if the value is malformed.
pub fn explicit_key(
    key_from: &KeyFrom,
    path: &str,
    query: Option<&str>,
    headers: &HeaderMap,
) -> Result<Option<String>, Problem> {
    let extracted_key = extract(key_from, path, query, headers)?;
    let extracted_key = match key_from {
        KeyFrom::FromResponse(_) => {
            extracted_key.as_deref().and_then(session::split_key).map(|(_, key)| key.to_owned())
        }
        _ => extracted_key,
    };
    Ok(extracted_key.filter(|key| !key.is_empty()))
}

/// Returns the value of the request part that `key_from` selects, if present.
fn extract(
    key_from: &KeyFrom,
    path: &str,
    query: Option<&str>,
    headers: &HeaderMap,
) -> Result<Option<String>, Problem> {
    match key_from {
        KeyFrom::None => Ok(Some(String::new())),
        KeyFrom::WholePath => Ok(Some(percent_decode(path, "the path")?)),
        KeyFrom::Path(segment) => {
            let index = usize::from(*segment).saturating_sub(1);
            Ok(Some(percent_decode(path.split('/').skip(1).nth(index).unwrap_or_default(), "the path")?))
        }
        KeyFrom::Query(name) => {
            at_most_one(parameters(query.unwrap_or_default(), name)?.into_iter().map(Ok), key_from)
        }
        KeyFrom::Header(name) => {
            let values = headers.get_all(name).iter();
            at_most_one(values.map(|value| utf8(value.as_bytes(), name).map(str::to_owned)), key_from)
        }
        KeyFrom::Cookie(name) => at_most_one(cookies(headers, name)?.into_iter().map(Ok), key_from),
        // The parser allows only one level of nesting.
        KeyFrom::OrRandom(part) | KeyFrom::FromResponse(part) => extract(part, path, query, headers),
    }
}

/// Generates a key for a request that has none.
fn fallback_key(headers: &HeaderMap) -> Result<String, Problem> {
    if let Some(key) = headers.get(idempotency::HEADER) {
        return Ok(utf8(key.as_bytes(), idempotency::HEADER)?.to_owned());
    }
    let random = getrandom::u64().map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    Ok(format!("{random:016x}"))
}

/// Returns the only value, if any. Fails if there are several.
fn at_most_one(
    mut values: impl Iterator<Item = Result<String, Problem>>,
    key_from: &KeyFrom,
) -> Result<Option<String>, Problem> {
    let value = values.next().transpose()?;
    match values.next() {
        None => Ok(value),
        Some(_) => {
            let message = format!(
                "the request has more than one {key_from}, which this workload uses as the key (--key-from)"
            );
            Err(Problem::new(Code::BadRequest, message))
        }
    }
}

fn parameters(query: &str, name: &str) -> Result<Vec<String>, Problem> {
    let mut values = Vec::new();
    for pair in query.split('&') {
        let (pair_name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if form_decode(pair_name)? == name {
            values.push(form_decode(value)?);
        }
    }
    Ok(values)
}

/// Decodes form encoding, in which a plus is a space.
fn form_decode(text: &str) -> Result<String, Problem> {
    let text = if text.contains('+') { Cow::Owned(text.replace('+', " ")) } else { Cow::Borrowed(text) };
    percent_decode(&text, "the query string")
}

fn cookies(headers: &HeaderMap, name: &str) -> Result<Vec<String>, Problem> {
    let mut values = Vec::new();
    for line in headers.get_all(header::COOKIE) {
        let cookies = Cookie::split_parse(utf8(line.as_bytes(), "cookie")?).flatten();
        let named = cookies.filter(|cookie| cookie.name() == name);
        values.extend(named.map(|cookie| cookie.value_trimmed().to_owned()));
    }
    Ok(values)
}

fn utf8<'a>(bytes: &'a [u8], name: &str) -> Result<&'a str, Problem> {
    std::str::from_utf8(bytes)
        .map_err(|_| Problem::new(Code::BadRequest, format!("the value of header {name} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    fn key(key_from: &str, target: &str, headers: &[(&'static str, &str)]) -> Result<String, Code> {
        let (path, query) = match target.split_once('?') {
            Some((path, query)) => (path, Some(query)),
            None => (target, None),
        };
        let headers =
            headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        find(&key_from.parse().unwrap(), path, query, &headers.collect()).map_err(|problem| problem.code)
    }

    #[test]
    fn extracts_key_from_configured_part() {
        let ok = |key: &str| Ok(key.to_owned());
        assert_eq!(key("path:1", "/a%2Fb/c", &[]), ok("a/b"));
        assert_eq!(key("path:2", "/a/b?x", &[]), ok("b"));
        assert_eq!(key("path:1", "/", &[]), ok(""));
        assert_eq!(key("path:3", "/a/b", &[]), ok(""));
        assert_eq!(key("whole-path", "/a/b?x=1", &[]), ok("/a/b"));
        assert_eq!(key("query:id", "/?a=1&id=x+y%21", &[]), ok("x y!"));
        assert_eq!(key("header:X-Tenant", "/", &[("x-tenant", "t1")]), ok("t1"));
        assert_eq!(key("cookie:s", "/", &[("cookie", "a=1; s=\"v\"; b=2")]), ok("v"));
    }

    #[test]
    fn optional_key_is_generated() {
        let key_for = |headers| key("cookie:c,random", "/", headers).unwrap();
        assert_eq!(key_for(&[("cookie", "c=1")]), "1");
        assert_ne!(key_for(&[]), key_for(&[]));
        assert_eq!(key_for(&[("idempotency-key", "again")]), "again");
        assert_eq!(key("cookie:c,random", "/", &[("cookie", "c=1; c=2")]), Err(Code::BadRequest));
        assert_eq!(key("query:id,random", "/?id=7", &[]), Ok("7".to_owned()));
    }

    #[test]
    fn session_key_comes_from_id_suffix() {
        let key_for = |value| key("header:s,from-response", "/", &[("s", value)]).unwrap();
        assert_eq!(key_for("mine~0011223344556677"), "0011223344556677");
        // Without a key suffix, each request starts a new session.
        assert_ne!(key_for("mine"), key_for("mine"));
        assert_eq!(key("cookie:s,from-response", "/", &[("cookie", "s=1; s=2")]), Err(Code::BadRequest));
        let key_for_retry = || key("cookie:s,from-response", "/", &[("idempotency-key", "again")]);
        assert_eq!(key_for_retry(), key_for_retry());
    }

    #[test]
    fn rejects_missing_or_invalid_key() {
        for (from, target) in
            [("query:id", "/?i=1"), ("header:h", "/"), ("cookie:c", "/"), ("path:1", "/%ff")]
        {
            assert_eq!(key(from, target, &[]), Err(Code::BadRequest), "{from}");
        }
        assert_eq!(key("cookie:c", "/", &[("cookie", "cc=1")]), Err(Code::BadRequest));
        assert_eq!(key("cookie:c", "/", &[("cookie", "c=1; c=2")]), Err(Code::BadRequest));
        assert_eq!(key("query:id", "/?id=1&id=2", &[]), Err(Code::BadRequest));
    }
}
