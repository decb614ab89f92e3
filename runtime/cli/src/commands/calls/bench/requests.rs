//! Encodes requests. The parts common to all calls of a method are built once, and each call adds its key and
//! node.

use std::io::Write;

use anyhow::{Context, bail, ensure};
use ureq::http::{HeaderName, HeaderValue, Method, Uri};

use shardloom_api::endpoint::encode_segment;

/// The placeholder for the key in a path or header.
pub(super) const KEY_PLACEHOLDER: &str = "{key}";
/// Headers that the user cannot set.
const RESERVED_HEADERS: [&str; 5] =
    ["host", "content-length", "transfer-encoding", "connection", "shardloom-timeout-ms"];
/// HTTP methods whose requests have no body.
const WITHOUT_BODY: [Method; 4] = [Method::GET, Method::HEAD, Method::DELETE, Method::OPTIONS];

/// A method and its relative call frequency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WeightedMethod {
    pub(super) name: String,
    pub(super) weight: u32,
}

/// Parses `NAME` or `NAME:WEIGHT`.
pub(super) fn parse_weighted_method(text: &str) -> Result<WeightedMethod, String> {
    let (name, weight) = match text.rsplit_once(':') {
        Some((name, weight)) if !weight.is_empty() && weight.bytes().all(|byte| byte.is_ascii_digit()) => {
            (name, weight.parse().map_err(|_| format!("weight {weight} is too large"))?)
        }
        _ => (text, 1),
    };
    Ok(WeightedMethod { name: name.to_owned(), weight })
}

/// The request options from the command line.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestSpec<'a> {
    pub(super) workload: &'a str,
    /// The path for a `wasi:http` component. `None` calls a shard handler.
    pub(super) path: Option<&'a str>,
    pub(super) methods: &'a [WeightedMethod],
    pub(super) headers: &'a [String],
    pub(super) body: &'a [u8],
    pub(super) key_prefix: &'a str,
    pub(super) timeout_ms: u64,
}

/// The request templates of a run.
#[derive(Debug)]
pub(super) struct RequestTemplates {
    methods: Vec<MethodTemplate>,
    prefix: String,
    prefix_encoded: String,
}

/// The request template for one method.
#[derive(Debug)]
struct MethodTemplate {
    pieces: Vec<TemplatePiece>,
    /// Whether the response has no body, regardless of its headers.
    is_head_request: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum TemplatePiece {
    Text(Vec<u8>),
    Key,
    KeyEncoded,
    Host,
}

impl RequestTemplates {
    /// Builds the templates. Fails if the options do not form a valid HTTP request.
    pub(super) fn new(spec: &RequestSpec<'_>) -> anyhow::Result<RequestTemplates> {
        let methods = spec.methods.iter().map(|method| template(spec, &method.name));
        Ok(RequestTemplates {
            methods: methods.collect::<anyhow::Result<_>>()?,
            prefix: spec.key_prefix.to_owned(),
            prefix_encoded: encode_segment(spec.key_prefix),
        })
    }

    /// Returns the name of the key with this index.
    pub(super) fn key(&self, key: u32) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Returns whether responses to this method have no body.
    pub(super) fn is_head_request(&self, method: usize) -> bool {
        self.methods.get(method).is_some_and(|method| method.is_head_request)
    }

    /// Replaces the contents of `out` with a request whose `host` header is `host`.
    pub(super) fn write(&self, method: usize, key: u32, host: &str, out: &mut Vec<u8>) {
        out.clear();
        let pieces = self.methods.get(method).map(|method| method.pieces.as_slice());
        for piece in pieces.unwrap_or_default() {
            let prefix = match piece {
                TemplatePiece::Text(text) => {
                    out.extend_from_slice(text);
                    continue;
                }
                TemplatePiece::Host => {
                    out.extend_from_slice(host.as_bytes());
                    continue;
                }
                TemplatePiece::Key => &self.prefix,
                TemplatePiece::KeyEncoded => &self.prefix_encoded,
            };
            out.extend_from_slice(prefix.as_bytes());
            // Writing to a `Vec` cannot fail.
            let _ = write!(out, "{key}");
        }
    }
}

fn template(spec: &RequestSpec<'_>, method: &str) -> anyhow::Result<MethodTemplate> {
    let workload = encode_segment(spec.workload);
    let (verb, target, body) = match spec.path {
        None => {
            let query =
                if method.is_empty() { String::new() } else { format!("?method={}", encode_segment(method)) };
            (Method::POST, format!("/v1/call/{workload}/{KEY_PLACEHOLDER}{query}"), spec.body)
        }
        Some(path) => {
            let verb: Method =
                method.parse().with_context(|| format!("--method {method:?} is not a valid HTTP method"))?;
            ensure!(path.starts_with('/'), "--path {path:?} must begin with a slash");
            let uri = path.replace(KEY_PLACEHOLDER, "key").parse::<Uri>();
            uri.with_context(|| {
                format!("--path {path:?} is not a valid path; percent-encode special characters as %XX")
            })?;
            let body = if WITHOUT_BODY.contains(&verb) { [].as_slice() } else { spec.body };
            (verb, format!("/w/{workload}{path}"), body)
        }
    };
    let is_head_request = verb == Method::HEAD;
    let mut pieces = Vec::new();
    push(&mut pieces, &format!("{verb} "));
    push_with_key(&mut pieces, &target, || TemplatePiece::KeyEncoded);
    push(&mut pieces, " HTTP/1.1\r\nhost: ");
    pieces.push(TemplatePiece::Host);
    push(&mut pieces, &format!("\r\nshardloom-timeout-ms: {}\r\n", spec.timeout_ms));
    if !body.is_empty() || [Method::POST, Method::PUT].contains(&verb) {
        push(&mut pieces, &format!("content-length: {}\r\n", body.len()));
    }
    for line in spec.headers {
        push_with_key(&mut pieces, &normalize_header(line)?, || TemplatePiece::Key);
        push(&mut pieces, "\r\n");
    }
    push(&mut pieces, "\r\n");
    pieces.push(TemplatePiece::Text(body.to_vec()));
    Ok(MethodTemplate { pieces, is_head_request })
}

/// Validates and normalizes a header line.
fn normalize_header(line: &str) -> anyhow::Result<String> {
    let (name, value) =
        line.split_once(':').with_context(|| format!("--header {line:?}: expected NAME: VALUE"))?;
    let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
    let is_valid = HeaderName::try_from(&name).is_ok() && HeaderValue::from_bytes(value.as_bytes()).is_ok();
    ensure!(is_valid, "--header {line:?} is not a valid HTTP header");
    if RESERVED_HEADERS.contains(&name.as_str()) {
        bail!("--header {name} is set automatically and cannot be overridden");
    }
    Ok(format!("{name}: {value}"))
}

fn push_with_key(pieces: &mut Vec<TemplatePiece>, text: &str, key: impl Fn() -> TemplatePiece) {
    for (number, part) in text.split(KEY_PLACEHOLDER).enumerate() {
        if number > 0 {
            pieces.push(key());
        }
        push(pieces, part);
    }
}

fn push(pieces: &mut Vec<TemplatePiece>, text: &str) {
    match pieces.last_mut() {
        Some(TemplatePiece::Text(before)) => before.extend_from_slice(text.as_bytes()),
        _ => pieces.push(TemplatePiece::Text(text.as_bytes().to_vec())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEC: RequestSpec<'_> = RequestSpec {
        workload: "w",
        path: None,
        methods: &[],
        headers: &[],
        body: b"",
        key_prefix: "k-",
        timeout_ms: 5,
    };

    fn render(spec: RequestSpec<'_>, method: &str) -> anyhow::Result<String> {
        let methods = [WeightedMethod { name: method.to_owned(), weight: 1 }];
        let requests = RequestTemplates::new(&RequestSpec { methods: &methods, ..spec })?;
        let mut out = b"what was there".to_vec();
        requests.write(0, 42, "node:1", &mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn handler_call_has_key_in_path() {
        let spec = RequestSpec { body: b"1", key_prefix: "a/b", ..SPEC };
        assert_eq!(
            render(spec, "get it").unwrap(),
            "POST /v1/call/w/a%2Fb42?method=get%20it HTTP/1.1\r\nhost: node:1\r\nshardloom-timeout-ms: 5\r\n\
             content-length: 1\r\n\r\n1"
        );
        assert!(render(SPEC, "").unwrap().starts_with("POST /v1/call/w/k-42 HTTP/1.1\r\n"));
    }

    #[test]
    fn http_request_substitutes_key() {
        let headers = ["X-Tenant: t-{key}".to_owned()];
        let spec = RequestSpec { path: Some("/a/{key}/{key}?x=1"), headers: &headers, body: b"b", ..SPEC };
        assert_eq!(
            render(spec, "GET").unwrap(),
            "GET /w/w/a/k-42/k-42?x=1 HTTP/1.1\r\nhost: node:1\r\nshardloom-timeout-ms: 5\r\n\
             x-tenant: t-k-42\r\n\r\n"
        );
        assert!(render(spec, "PUT").unwrap().ends_with("content-length: 1\r\nx-tenant: t-k-42\r\n\r\nb"));
    }

    #[test]
    fn rejects_invalid_requests() {
        assert!(render(RequestSpec { path: Some("key"), ..SPEC }, "GET").is_err());
        assert!(render(RequestSpec { path: Some("/a b"), ..SPEC }, "GET").is_err());
        assert!(render(RequestSpec { path: Some("/"), ..SPEC }, "G E T").is_err());
        for line in ["x", "x y: z", "x: a\r\nb: c", "Host: other", "content-length: 7"] {
            let headers = [line.to_owned()];
            assert!(render(RequestSpec { headers: &headers, ..SPEC }, "").is_err(), "{line:?}");
        }
    }

    #[test]
    fn parses_optional_method_weight() {
        let parse = |text| parse_weighted_method(text).map(|method| (method.name, method.weight));
        assert_eq!(parse("get"), Ok(("get".into(), 1)));
        assert_eq!(parse("get:3"), Ok(("get".into(), 3)));
        assert_eq!(parse("ns:get"), Ok(("ns:get".into(), 1)));
        assert_eq!(parse("ns:get:2"), Ok(("ns:get".into(), 2)));
        assert!(parse("get:99999999999").is_err());
    }
}
