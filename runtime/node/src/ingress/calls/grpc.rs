//! gRPC conventions on top of HTTP: timeouts and status codes.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use shardloom::problem::{Code, Problem};
use shardloom_protocol::call::Executed;

/// The header that carries the caller's timeout.
const TIMEOUT: &str = "grpc-timeout";
/// Maximum number of digits in a timeout.
const TIMEOUT_DIGITS_MAX: usize = 8;

/// The header that carries a call's status.
const STATUS: &str = "grpc-status";
/// The header that carries the error message, percent-encoded.
const MESSAGE: &str = "grpc-message";
/// The ASCII characters to encode in [`MESSAGE`]. Spaces are included because HTTP/2 forbids them at the ends
/// of a header value.
const MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%').add(b' ');
/// Maximum encoded size of [`MESSAGE`]. Clients limit all metadata to 8 KiB by default.
const MESSAGE_BYTES_MAX: usize = 4 << 10;
/// The header that tells a retry policy how long to wait, in milliseconds.
const PUSHBACK: &str = "grpc-retry-pushback-ms";
const CONTENT_TYPE: &str = "application/grpc";

/// The gRPC status codes that a node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrpcStatus {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl GrpcStatus {
    /// Retry policies resend on `UNAVAILABLE`, so it is reserved for calls that did not run.
    fn from_problem(problem: &Problem) -> GrpcStatus {
        match problem.code {
            Code::DeadlineExceeded | Code::GuestTimeout => GrpcStatus::DeadlineExceeded,
            _ if problem.executed == Executed::Unknown => GrpcStatus::Unknown,
            _ if problem.is_retryable() && problem.executed == Executed::No => GrpcStatus::Unavailable,
            code if code.is_transient() => GrpcStatus::Aborted,
            Code::Invalid | Code::BadRequest | Code::KeyReused => GrpcStatus::InvalidArgument,
            Code::NotFound => GrpcStatus::NotFound,
            Code::Conflict => GrpcStatus::Aborted,
            Code::Failed | Code::Refused | Code::WrongCluster => GrpcStatus::FailedPrecondition,
            Code::Unauthenticated => GrpcStatus::Unauthenticated,
            Code::Forbidden => GrpcStatus::PermissionDenied,
            Code::UnknownWorkload | Code::UnknownRoute | Code::MethodNotAllowed | Code::NotImplemented => {
                GrpcStatus::Unimplemented
            }
            Code::BodyTooLarge | Code::KeyTooLarge | Code::HeadTooLarge => GrpcStatus::ResourceExhausted,
            Code::TooManyCalls | Code::GuestLimit | Code::DiskFull => GrpcStatus::ResourceExhausted,
            _ => GrpcStatus::Internal,
        }
    }
}

/// Returns the content type for the response, if the request is gRPC or gRPC-Web.
pub(crate) fn content_type(request: &HeaderMap) -> Option<HeaderValue> {
    let value = request.get(header::CONTENT_TYPE)?;
    let (start, rest) = value.as_bytes().split_at_checked(CONTENT_TYPE.len())?;
    let is_grpc = matches!(rest.first(), None | Some(b'+' | b';')) || rest.starts_with(b"-web");
    (is_grpc && start.eq_ignore_ascii_case(CONTENT_TYPE.as_bytes())).then(|| value.clone())
}

/// Converts a node's error to a Trailers-Only response. Other responses, and all responses to requests that
/// have no gRPC `content_type`, are unchanged.
pub(crate) fn translate_error(mut response: Response, content_type: Option<HeaderValue>) -> Response {
    let Some(content_type) = content_type else { return response };
    let Some(problem) = response.extensions_mut().remove::<Problem>() else { return response };
    *response.status_mut() = StatusCode::OK;
    *response.body_mut() = Body::empty();
    let headers = response.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::RETRY_AFTER);
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(STATUS, HeaderValue::from(GrpcStatus::from_problem(&problem) as u16));
    if let Ok(message) = HeaderValue::try_from(message(&problem)) {
        headers.insert(MESSAGE, message);
    }
    headers.insert("shardloom-code", HeaderValue::from_static(problem.code.name()));
    headers.insert("shardloom-executed", HeaderValue::from_static(problem.executed.name()));
    if let Some(seconds) = problem.retry_after_s {
        headers.insert(PUSHBACK, HeaderValue::from(seconds.saturating_mul(1000)));
    }
    response
}

fn message(problem: &Problem) -> String {
    let text = if problem.detail.is_empty() { problem.code.title() } else { &problem.detail };
    // Encoding triples the length at most.
    let text = &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX / 3)];
    utf8_percent_encode(text, MESSAGE_ESCAPES).to_string()
}

/// Returns whether these response headers form a Trailers-Only response, which ends the call.
pub(crate) fn is_trailers_only(headers: &[(String, String)]) -> bool {
    headers.iter().any(|(name, _)| name == STATUS)
}

/// Returns the trailers that end a stream whose component did not finish it, if the request is native gRPC. A
/// reset would not tell the client why.
pub(crate) fn unfinished_trailers(request: &HeaderMap) -> Option<HeaderMap> {
    content_type(request).filter(|kind| !kind.as_bytes()[CONTENT_TYPE.len()..].starts_with(b"-web"))?;
    let message = "the component failed, or the stream had no message for timings.body_idle_ms";
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS, HeaderValue::from(GrpcStatus::Aborted as u16));
    trailers.insert("grpc-message", HeaderValue::from_static(message));
    Some(trailers)
}

/// Parses `grpc-timeout`. Returns `None` if it is missing or malformed.
pub(crate) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    let is_valid = digits.len() <= TIMEOUT_DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit());
    let count = digits.parse::<u64>().ok().filter(|_| is_valid)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;

    #[test]
    fn unavailable_only_if_not_executed() {
        for code in Code::ALL {
            for executed in [Executed::No, Executed::RolledBack, Executed::Unknown] {
                let status = GrpcStatus::from_problem(&Problem::new(*code, "").executed(executed));
                assert!(
                    status != GrpcStatus::Unavailable || executed == Executed::No,
                    "{code:?}, {executed:?}"
                );
                if executed == Executed::Unknown {
                    assert!(matches!(status, GrpcStatus::Unknown | GrpcStatus::DeadlineExceeded), "{code:?}");
                }
                if code.status() == 503 && executed == Executed::No {
                    assert_eq!(status, GrpcStatus::Unavailable, "{code:?}");
                }
            }
        }
    }

    #[test]
    fn errors_are_trailers_only() {
        let translate = |kind| {
            let request = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(kind))]);
            let problem = Problem::new(Code::TooManyCalls, "100% für\n").retry_after(2);
            translate_error(problem.into_response(), content_type(&request))
        };
        for kind in ["application/grpc", "application/grpc+proto", "application/grpc-web-text"] {
            let response = translate(kind);
            let headers = response.headers();
            assert_eq!(response.status(), StatusCode::OK);
            assert_eq!(headers[header::CONTENT_TYPE], kind);
            assert_eq!(headers[STATUS], "8");
            assert_eq!(headers[MESSAGE], "100%25%20f%C3%BCr%0A");
            assert_eq!(headers[PUSHBACK], "2000");
            assert_eq!(headers["shardloom-executed"], "no");
        }
        for kind in ["application/json", "application/grpcish"] {
            assert_eq!(translate(kind).status(), StatusCode::TOO_MANY_REQUESTS);
        }
        assert!(message(&Problem::new(Code::GuestTrap, "€".repeat(9_000))).len() <= MESSAGE_BYTES_MAX);
    }

    #[test]
    fn timeout_requires_unit() {
        let parse_timeout = |value| {
            timeout(&HeaderMap::from_iter([(TIMEOUT.parse().unwrap(), HeaderValue::from_static(value))]))
        };
        assert_eq!(parse_timeout("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(parse_timeout("2M"), Some(Duration::from_secs(120)));
        for wrong in ["", "5", "S", "-1S", "+1S", "123456789S", "5s"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
