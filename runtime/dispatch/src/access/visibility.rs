//! Decides whether clients may call a method or path, or the deploy reserves it for timers and workload
//! messages.

use percent_encoding::percent_decode_str;
use shardloom_protocol::workload::WorkloadSpec;

/// The visibility of a workload's method, or of an HTTP component's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Callable by clients.
    Public,
    /// Reserved by `--host-only`.
    HostOnly,
    /// A path that parsers could interpret differently, in a workload that has host-only paths.
    Ambiguous,
}

impl Visibility {
    /// Returns the visibility of `target`, which is a method or a path and query.
    pub fn for_target(spec: &WorkloadSpec, target: &str) -> Visibility {
        let host_only = &spec.host_only;
        if host_only.is_empty() {
            return Visibility::Public;
        }
        let is_host_only = match &spec.http {
            None => host_only.contains(target),
            Some(_) => {
                let path = target.split(['?', '#']).next().unwrap_or_default();
                let Some(path) = path_segments(path) else { return Visibility::Ambiguous };
                host_only
                    .iter()
                    .filter_map(|pattern| path_segments(pattern))
                    .any(|pattern| covers(&pattern, &path))
            }
        };
        if is_host_only { Visibility::HostOnly } else { Visibility::Public }
    }
}

/// Returns whether `path` equals `pattern` or is below it. A `*` matches one segment.
fn covers(pattern: &[String], path: &[String]) -> bool {
    let segment_matches = |(pattern, segment): (&String, &String)| pattern == "*" || pattern == segment;
    pattern.len() <= path.len() && pattern.iter().zip(path).all(segment_matches)
}

/// Returns the decoded segments of a path, or `None` if it is not normalized, because components interpret
/// such paths differently. Case, parameters (`;`) and a trailing slash are ignored, because some components
/// ignore them.
pub fn path_segments(path: &str) -> Option<Vec<String>> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Some(Vec::new());
    }
    path.split('/').map(decode_segment).collect()
}

fn decode_segment(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let literal_prefix = parts.next().unwrap_or_default();
    // Reject unnecessary percent-encoding and encoded path separators.
    let is_needed = |part: &str| {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        byte.is_some_and(|byte| !byte.is_ascii_alphanumeric() && !b"-._~/\\".contains(&byte) && byte >= b' ')
    };
    if literal_prefix.contains('\\') || !parts.all(|part| is_needed(part) && !part.contains('\\')) {
        return None;
    }
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    let name = decoded.split(';').next().unwrap_or_default();
    (!matches!(name, "" | "." | "..")).then(|| name.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_has_one_normal_form() {
        let normalize = |path| path_segments(path).map(|segments| segments.join("|"));
        for path in ["/rooms/7/release", "rooms/7/release", "/Rooms/7/Release/", "/rooms/7/release;v=1"] {
            assert_eq!(normalize(path).as_deref(), Some("rooms|7|release"), "{path:?}");
        }
        assert_eq!(normalize("/").as_deref(), Some(""));
        assert_eq!(normalize("/gr%C3%BC%c3%9fe/a%20b%2Cc").as_deref(), Some("grüße|a b,c"));
        for path in [
            "//release",
            "/a//release",
            "/release//",
            "/./release",
            "/a/../release",
            "/%72elease",
            "/a%2Frelease",
            "/a%5Crelease",
            "/a\\release",
            "/%2e%2e/release",
            "/release%00",
            "/release%",
            "/release%zz",
            "/%+72elease",
            "/%ff",
            "/;x/release",
        ] {
            assert_eq!(normalize(path), None, "{path:?}");
        }
    }
}
