//! Trailers: fields behind a body, on their way between callers and components of wasi:http.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;

use super::headers;

/// Whether whoever sends these headers reads what comes behind a body.
pub(crate) fn are_taken(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::TE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Gives a response this body, and a component's trailers behind it. It tells no length, since HTTP/1.1 has
/// trailers behind a chunked body alone, and only those that the head names.
pub(crate) fn put_behind(response: &mut Response, body: Bytes, trailers: Vec<(String, String)>) {
    let trailers = headers::from_guest(trailers, None);
    let names: Vec<&str> = trailers.keys().map(|name| name.as_str()).collect();
    if let Ok(names) = HeaderValue::try_from(names.join(", ")) {
        response.headers_mut().insert(header::TRAILER, names);
    }
    let frames = [Frame::data(body), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    *response.body_mut() = Body::new(StreamBody::new(stream::iter(frames)));
}
