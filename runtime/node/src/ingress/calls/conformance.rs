//! HTTP conformance rules that the HTTP library leaves to the application.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{Method, StatusCode, Version, header};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::Frame;
use shardloom::problem::{Code, Problem};

use super::live::upgrade;
use crate::ingress::paths::{CALL_PREFIX, WEB_PREFIX};

/// Rejects requests that two HTTP implementations could interpret differently, and requests for unsupported
/// features.
pub(crate) fn check(request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    if headers.get_all(header::HOST).iter().count() > 1 {
        return Err(Problem::new(Code::BadRequest, "the request has more than one host header"));
    }
    let host_header = headers.get(header::HOST).map(|host| host.as_bytes());
    let authority = request.uri().authority().filter(|_| request.version() >= Version::HTTP_2);
    // In HTTP/1.1, the request line takes precedence over the header.
    if let (Some(host_header), Some(authority)) = (host_header, authority)
        && !host_header.eq_ignore_ascii_case(authority.as_str().as_bytes())
    {
        return Err(Problem::new(Code::BadRequest, "the `host` and `:authority` headers do not match"));
    }
    if *request.method() == Method::CONNECT {
        return Err(Problem::new(Code::NotImplemented, "CONNECT is not supported: a node is not a proxy"));
    }
    // Other upgrades, such as h2c, are optional: their clients continue without them.
    let path = request.uri().path();
    let has_sockets = request.method() == Method::GET
        && [CALL_PREFIX, WEB_PREFIX].iter().any(|prefix| path.starts_with(prefix));
    if upgrade::is_requested(headers) && !has_sockets {
        let message = "a WebSocket handshake must be a GET of /v1/call/WORKLOAD/KEY or /w/WORKLOAD/PATH";
        return Err(Problem::new(Code::NotImplemented, message));
    }
    let codings = headers.get_all(header::TRANSFER_ENCODING).iter().filter_map(|line| line.to_str().ok());
    // A list may contain empty elements.
    let mut codings = codings.flat_map(|line| line.split(',')).map(str::trim).filter(|name| !name.is_empty());
    match codings.find(|name| !name.eq_ignore_ascii_case("chunked")) {
        Some(coding) => {
            let message =
                format!("the transfer coding {coding} is not supported: use chunked or content-length");
            Err(Problem::new(Code::NotImplemented, message))
        }
        None => Ok(()),
    }
}

/// Removes the body, and the length that would be derived from it, from a response that must not have one.
/// Keeps an explicit `content-length` that describes the omitted body.
pub(crate) fn strip_body(response: &mut Response, is_head: bool) {
    let status = response.status();
    let has_length = response.headers().contains_key(header::CONTENT_LENGTH);
    if status == StatusCode::NO_CONTENT {
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    // Otherwise the HEAD response would claim that the GET body has length 0.
    let is_unknown = is_head && !has_length && response.body().size_hint().exact() == Some(0);
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) || is_unknown {
        *response.body_mut() = Body::new(AbsentBody);
    }
}

/// An absent body. Unlike an empty body, it reports no length.
struct AbsentBody;

impl HttpBody for AbsentBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_request(method: &str, headers: &[(&str, &str)]) -> Result<(), Code> {
        let request = Request::builder().method(method).uri("/");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(Body::empty()).unwrap()).map_err(|problem| problem.code)
    }

    #[test]
    fn rejects_ambiguous_requests() {
        assert_eq!(check_request("POST", &[("host", "a"), ("transfer-encoding", "Chunked")]), Ok(()));
        assert_eq!(check_request("POST", &[("host", "a"), ("transfer-encoding", "chunked, ")]), Ok(()));
        assert_eq!(check_request("GET", &[]), Ok(()));
        assert_eq!(check_request("GET", &[("host", "a"), ("host", "b")]), Err(Code::BadRequest));
        assert_eq!(
            check_request("POST", &[("transfer-encoding", "gzip, chunked")]),
            Err(Code::NotImplemented)
        );
        assert_eq!(check_request("GET", &[("upgrade", "WebSocket")]), Err(Code::NotImplemented));
        assert_eq!(check_request("GET", &[("upgrade", "h2c")]), Ok(()));
        assert_eq!(check_request("CONNECT", &[("host", "a")]), Err(Code::NotImplemented));
    }

    #[test]
    fn bodiless_response_derives_no_length() {
        let response = |status: u16, length: Option<u64>, body: &'static str| {
            let builder = Response::builder().status(status);
            let builder = length
                .into_iter()
                .fold(builder, |response, length| response.header("content-length", length));
            builder.body(Body::from(body)).unwrap()
        };
        for (mut sent_response, is_head, length, bytes) in [
            (response(204, Some(1), "x"), false, None, None),
            (response(304, None, "x"), false, None, None),
            (response(304, Some(9), ""), false, Some("9"), None),
            (response(200, None, ""), true, None, None),
            (response(200, None, "xy"), true, None, Some(2)),
            (response(200, None, ""), false, None, Some(0)),
        ] {
            strip_body(&mut sent_response, is_head);
            let declared_length =
                sent_response.headers().get("content-length").map(|value| value.to_str().unwrap());
            assert_eq!(
                (declared_length, sent_response.body().size_hint().exact()),
                (length, bytes),
                "{sent_response:?}"
            );
        }
    }
}
