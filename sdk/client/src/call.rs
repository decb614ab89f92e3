//! Call and reply types.

use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use shardloom_sharding::ids::ClusterId;

use crate::address::Address;
use crate::cluster_pin::CLUSTER_HEADER;
use crate::error::CallError;

/// Characters that are percent-encoded in a path. Dots are included so that no proxy treats a key as `..`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// Requests with the same key are executed once.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The node's time limit, in milliseconds.
const TIMEOUT_MS: HeaderName = HeaderName::from_static("shardloom-timeout-ms");
/// The event after which a feed resumes.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The media type of a feed.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// A call to a workload's handler.
///
/// A `Call` can be sent any number of times. If it has an idempotency key, every send uses that key.
///
/// ```
/// use std::time::Duration;
/// use shardloom_client::Call;
///
/// let call = Call::new("inventory", "berlin")
///     .method("stock")
///     .body(r#"{"item": "tea", "count": 10}"#)
///     .idempotent()
///     .deadline(Duration::from_secs(5));
/// assert!(call.idempotency_key().is_some());
/// ```
#[derive(Debug, Clone)]
pub struct Call {
    pub(crate) workload: String,
    pub(crate) key: String,
    method: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    idempotency_key: Option<String>,
    pub(crate) deadline: Option<Duration>,
}

impl Call {
    /// Creates a call to `workload` for `key`, with no method and no body.
    pub fn new(workload: impl Into<String>, key: impl Into<String>) -> Call {
        Call {
            workload: workload.into(),
            key: key.into(),
            method: String::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            idempotency_key: None,
            deadline: None,
        }
    }

    /// Sets the method.
    #[must_use]
    pub fn method(mut self, method: impl Into<String>) -> Call {
        self.method = method.into();
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Call {
        self.body = body.into();
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Call {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets a new random idempotency key, so that the call executes at most once however often it is sent.
    /// Only calls with an idempotency key are retried after an attempt that may have run.
    #[must_use]
    pub fn idempotent(self) -> Call {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the system provides randomness");
        self.idempotent_under(format!("{:032x}", u128::from_be_bytes(bytes)))
    }

    /// Sets the idempotency key, so that the call executes at most once. The key must be 1 to 255 bytes, and
    /// unique among requests for the same workload and key.
    #[must_use]
    pub fn idempotent_under(mut self, key: impl Into<String>) -> Call {
        self.idempotency_key = Some(key.into());
        self
    }

    /// Sets the deadline across all attempts, overriding the client's default.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Call {
        self.deadline = Some(deadline);
        self
    }

    /// Returns the idempotency key, if any.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.as_deref()
    }

    /// Encodes the call as a request without an address or a timeout.
    pub(crate) fn to_template(&self) -> Result<RequestTemplate, CallError> {
        let encoded = |text| utf8_percent_encode(text, ENCODED);
        let mut path = format!("/v1/call/{}/{}", encoded(&self.workload), encoded(&self.key));
        if !self.method.is_empty() {
            write!(path, "?method={}", encoded(&self.method)).map_err(CallError::invalid_call)?;
        }
        let mut headers = HeaderMap::with_capacity(self.headers.len() + 2);
        for (name, value) in &self.headers {
            let name = HeaderName::try_from(name).map_err(CallError::invalid_call)?;
            headers.append(name, HeaderValue::from_bytes(value.as_bytes()).map_err(CallError::invalid_call)?);
        }
        if let Some(key) = &self.idempotency_key {
            headers.insert(
                IDEMPOTENCY_KEY,
                HeaderValue::from_bytes(key.as_bytes()).map_err(CallError::invalid_call)?,
            );
        }
        let path = PathAndQuery::try_from(path).map_err(CallError::invalid_call)?;
        Ok(RequestTemplate { method: Method::POST, path, headers, body: self.body.clone(), cluster: None })
    }

    /// Encodes the call as a query, which needs no idempotency key.
    pub(crate) fn to_query_template(&self) -> Result<RequestTemplate, CallError> {
        if !self.body.is_empty() {
            return Err(CallError::invalid_call("a query cannot have a body"));
        }
        let mut template = RequestTemplate { method: Method::GET, ..self.to_template()? };
        template.headers.remove(IDEMPOTENCY_KEY);
        Ok(template)
    }
}

/// An encoded call that can be sent to any node.
#[derive(Debug, Clone)]
pub(crate) struct RequestTemplate {
    method: Method,
    path: PathAndQuery,
    headers: HeaderMap,
    body: Bytes,
    /// The only cluster that may run the request.
    pub(crate) cluster: Option<ClusterId>,
}

impl RequestTemplate {
    /// Turns the query into a subscription, resuming after the event ID `after` if given.
    pub(crate) fn into_feed(mut self, after: Option<&str>) -> Result<RequestTemplate, CallError> {
        self.headers.insert(ACCEPT, HeaderValue::from_static(EVENT_STREAM));
        self.headers.remove(LAST_EVENT_ID);
        if let Some(id) = after {
            self.headers.insert(
                LAST_EVENT_ID,
                HeaderValue::from_bytes(id.as_bytes()).map_err(CallError::invalid_call)?,
            );
        }
        Ok(self)
    }

    /// Builds the request for one node, with a timeout.
    pub(crate) fn request(&self, address: &Address, timeout: Duration) -> Request<Full<Bytes>> {
        let mut request = self.request_without_timeout(address);
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        request.headers_mut().insert(TIMEOUT_MS, HeaderValue::from(ms));
        request
    }

    /// Builds the request for one node, without a timeout header.
    pub(crate) fn request_without_timeout(&self, address: &Address) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(self.body.clone()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = address.url(self.path.clone());
        *request.headers_mut() = self.headers.clone();
        if let Some(id) = self.cluster.and_then(|id| HeaderValue::try_from(id.to_string()).ok()) {
            request.headers_mut().insert(CLUSTER_HEADER, id);
        }
        request
    }
}

/// A workload's reply.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Reply {
    /// The headers set by the workload and by the node.
    pub headers: HeaderMap,
    /// The response body.
    pub body: Bytes,
    /// Where the call ran.
    pub place: Place,
    /// Whether this is the stored reply to an earlier request with the same idempotency key.
    pub replayed: bool,
    /// The node that the request was sent to. It differs from the node that ran the call if the call was
    /// forwarded.
    pub asked: Address,
    /// The number of attempts made.
    pub attempts: u32,
}

/// The node, shard and workload version that ran a call.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// The node ID, as 16 hexadecimal digits.
    pub node: String,
    /// The shard number.
    pub shard: u32,
    /// The epoch in which the node owned the shard.
    pub epoch: u64,
    /// The version of the workload.
    pub version: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(call: &Call) -> Request<Full<Bytes>> {
        let address = "http://127.0.0.1:1".parse().unwrap();
        call.to_template().unwrap().request(&address, Duration::from_millis(1_500))
    }

    #[test]
    fn key_is_one_path_segment() {
        let call = Call::new("w", "a/b?c d%é..").method("get it");
        let uri = request(&call).uri().to_string();
        assert_eq!(uri, "http://127.0.0.1:1/v1/call/w/a%2Fb%3Fc%20d%25%C3%A9%2E%2E?method=get%20it");
        assert_eq!(request(&Call::new("w", "")).uri().path(), "/v1/call/w/");
    }

    #[test]
    fn sends_timeout_header() {
        assert_eq!(request(&Call::new("w", "k")).headers()[TIMEOUT_MS], "1500");
    }

    #[test]
    fn idempotency_key_is_stable_and_unique() {
        let call = Call::new("w", "k").idempotent();
        let key = call.idempotency_key().unwrap();
        assert_eq!(key.len(), 32);
        assert_eq!(request(&call).headers()[IDEMPOTENCY_KEY], key);
        assert_eq!(request(&call.clone()).headers()[IDEMPOTENCY_KEY], key);
        assert_ne!(Call::new("w", "k").idempotent().idempotency_key(), Some(key));
        assert!(!request(&Call::new("w", "k")).headers().contains_key(IDEMPOTENCY_KEY));
    }

    #[test]
    fn rejects_invalid_headers() {
        let invalid = Call::new("w", "k").header("bad name", "x");
        assert_eq!(invalid.to_template().unwrap_err().executed, crate::Executed::No);
        assert!(Call::new("w", "k").idempotent_under("line\nfeed").to_template().is_err());
    }
}
