//! What the calls of gRPC say besides HTTP.

use std::time::Duration;

use axum::http::HeaderMap;

/// How long the caller waits.
const TIMEOUT: &str = "grpc-timeout";
/// Digits that it may have.
const TIMEOUT_DIGITS_MAX: usize = 8;

/// How a call has ended.
const STATUS: &str = "grpc-status";

/// Whether a call has ended with the head of its response.
pub(crate) fn ends_with(headers: &[(String, String)]) -> bool {
    headers.iter().any(|(name, _)| name == STATUS)
}

/// How long the caller waits; none if it does not say, or not as gRPC does.
pub(crate) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    let count = (digits.len() <= TIMEOUT_DIGITS_MAX).then(|| digits.parse::<u64>().ok())??;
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
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_timeout_has_a_unit() {
        let of = |value| {
            timeout(&HeaderMap::from_iter([(TIMEOUT.parse().unwrap(), HeaderValue::from_static(value))]))
        };
        assert_eq!(of("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(of("2M"), Some(Duration::from_secs(120)));
        for wrong in ["", "5", "S", "-1S", "123456789S", "5s"] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }
}
