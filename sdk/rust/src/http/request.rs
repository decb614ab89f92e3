//! An outbound request.

use std::fmt;
use std::io::Read;
use std::time::Duration;

use serde::Serialize;

use super::FetchError;

/// A request for [`Call::fetch`](crate::Call::fetch). Redirects are not followed.
#[must_use]
pub struct Request {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    body: RequestBody,
    timeout: Option<Duration>,
}

pub(crate) enum RequestBody {
    Bytes(Vec<u8>),
    Reader(Box<dyn Read>),
}

/// A request with its URL split and its default headers added.
pub(crate) struct PreparedRequest {
    pub(crate) method: String,
    pub(crate) is_https: bool,
    pub(crate) authority: String,
    /// The path and the query.
    pub(crate) path: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: RequestBody,
    #[cfg_attr(not(target_arch = "wasm32"), expect(dead_code, reason = "mocks respond immediately"))]
    pub(crate) timeout: Option<Duration>,
}

impl Request {
    /// Creates a request without a body. The URL must be percent-encoded.
    pub fn new(method: impl Into<String>, url: impl Into<String>) -> Request {
        let body = RequestBody::Bytes(Vec::new());
        Request { method: method.into(), url: url.into(), headers: Vec::new(), body, timeout: None }
    }

    /// Creates a `GET` request.
    pub fn get(url: impl Into<String>) -> Request {
        Request::new("GET", url)
    }

    /// Creates a `POST` request.
    pub fn post(url: impl Into<String>) -> Request {
        Request::new("POST", url)
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Request {
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Vec<u8>>) -> Request {
        Request { body: RequestBody::Bytes(body.into()), ..self }
    }

    /// Streams the body from a reader, such as another [`Response`](super::Response). The body is chunked
    /// unless you add a `content-length` header.
    pub fn body_reader(self, reader: impl Read + 'static) -> Request {
        Request { body: RequestBody::Reader(Box::new(reader)), ..self }
    }

    /// Sets a JSON body and its content type.
    ///
    /// # Errors
    /// Fails if the value cannot be serialized as JSON.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Result<Request, FetchError> {
        let body = serde_json::to_vec(value)
            .map_err(|error| FetchError::invalid(format!("cannot serialize the request body: {error}")))?;
        Ok(self.default_header("content-type", "application/json").body(body))
    }

    /// Limits each wait: for the connection, for the response headers, and for each chunk of the body.
    pub fn timeout(self, timeout: Duration) -> Request {
        Request { timeout: Some(timeout), ..self }
    }

    fn default_header(self, name: &str, value: &str) -> Request {
        if self.headers.iter().any(|(other, _)| other == name) { self } else { self.header(name, value) }
    }

    pub(crate) fn prepare(self) -> Result<PreparedRequest, FetchError> {
        // Some servers reject requests without a user agent, or chunked bodies.
        let Request { method, url, mut headers, body, timeout } =
            self.default_header("user-agent", "shardloom");
        if let RequestBody::Bytes(bytes) = &body {
            headers.retain(|(name, _)| name != "content-length");
            if !bytes.is_empty() || ["POST", "PUT", "PATCH"].contains(&method.as_str()) {
                headers.push(("content-length".to_owned(), bytes.len().to_string()));
            }
        }
        let url = url.split_once('#').map_or(&*url, |(url, _)| url);
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let is_https = scheme.eq_ignore_ascii_case("https");
        if authority.is_empty() || !(is_https || scheme.eq_ignore_ascii_case("http")) {
            return Err(FetchError::invalid(
                "the URL must start with http:// or https:// and include a host",
            ));
        }
        if authority.contains('@') {
            return Err(FetchError::invalid(
                "the URL must not contain credentials: use the authorization header",
            ));
        }
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(PreparedRequest {
            method,
            is_https,
            authority: authority.to_owned(),
            path,
            headers,
            body,
            timeout,
        })
    }
}

/// Omits the headers, which often hold secrets.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}
