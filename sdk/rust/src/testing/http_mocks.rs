//! Mocks of the servers to which a handler sends requests.

use std::collections::BTreeMap;
use std::io::Read;

use crate::http::{FetchError, PreparedRequest, RequestBody, Response};

/// The response that a test defines for a URL.
#[derive(Debug, Clone)]
#[must_use]
pub struct MockResponse {
    /// `None` if the request fails before a response arrives.
    status: Option<u16>,
    headers: Vec<(String, String)>,
    chunks: Vec<Vec<u8>>,
    error_code: Option<String>,
}

impl MockResponse {
    /// Creates a response without a body.
    pub fn new(status: u16) -> MockResponse {
        MockResponse { status: Some(status), headers: Vec::new(), chunks: Vec::new(), error_code: None }
    }

    /// Fails the request with a `wasi:http` error code, such as `connection-timeout`.
    pub fn error(code: &str) -> MockResponse {
        MockResponse { status: None, ..MockResponse::new(0).interrupted(code) }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> MockResponse {
        self.headers.push((name.to_ascii_lowercase(), value.to_owned()));
        self
    }

    /// Appends a chunk to the body.
    pub fn chunk(mut self, chunk: impl Into<Vec<u8>>) -> MockResponse {
        self.chunks.push(chunk.into());
        self
    }

    /// Fails the body after its last chunk, with a `wasi:http` error code.
    pub fn interrupted(self, code: &str) -> MockResponse {
        MockResponse { error_code: Some(code.to_owned()), ..self }
    }
}

/// A request that the handler sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SentRequest {
    /// The HTTP method.
    pub method: String,
    /// The URL, with at least `/` as its path.
    pub url: String,
    /// The headers in order, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The whole body.
    pub body: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct HttpMocks {
    /// The responses by URL.
    pub(super) responses: BTreeMap<String, MockResponse>,
    pub(super) sent: Vec<SentRequest>,
    /// Whether all requests are denied, as they are in a query from another handler.
    pub(super) is_denied: bool,
}

impl HttpMocks {
    /// Panics if the URL has no mock, because the handler could mistake an error for the server's.
    pub(super) fn send(&mut self, request: PreparedRequest) -> Result<Response, FetchError> {
        let PreparedRequest { method, is_https, authority, path, headers, body, .. } = request;
        if self.is_denied {
            return Err(FetchError::new(&authority, "HTTP-request-denied", None));
        }
        let body = match body {
            RequestBody::Bytes(bytes) => bytes,
            RequestBody::Reader(mut reader) => {
                let mut bytes = Vec::new();
                reader.read_to_end(&mut bytes).map_err(|error| FetchError::unreadable_body(&error))?;
                bytes
            }
        };
        let url = format!("{}://{authority}{path}", if is_https { "https" } else { "http" });
        let Some(mock) = self.responses.get(&url).cloned() else {
            panic!("no mock response for {url}: add Shard::with_response({url:?}, ...)")
        };
        self.sent.push(SentRequest { method, url, headers, body });
        let error = mock.error_code.map(|code| FetchError::new(&authority, &code, None));
        match (mock.status, error) {
            (None, Some(error)) => Err(error),
            (status, error) => {
                let chunks = mock.chunks.into_iter().map(Ok).chain(error.map(Err));
                Ok(Response::new(status.unwrap_or_default(), mock.headers, chunks))
            }
        }
    }
}
