//! Passes HTTP trailers between callers and wasi:http components.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;

use super::headers;

/// Returns whether the client accepts trailers (`te: trailers`).
pub(crate) fn are_accepted(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::TE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Sets a response's body, followed by a component's trailers. The body reports no length, because HTTP/1.1
/// only supports trailers after a chunked body, and only those declared in the head.
pub(crate) fn set_body_with_trailers(response: &mut Response, body: Bytes, trailers: Vec<(String, String)>) {
    let trailers = headers::from_guest(trailers, None);
    let names: Vec<&str> = trailers.keys().map(|name| name.as_str()).collect();
    if let Ok(names) = HeaderValue::try_from(names.join(", ")) {
        response.headers_mut().insert(header::TRAILER, names);
    }
    let frames = [Frame::data(body), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    *response.body_mut() = Body::new(StreamBody::new(stream::iter(frames)));
}
