//! What of a workload is called: what clients may, or what its deploy leaves to timers and messages of
//! workloads.

use percent_encoding::percent_decode_str;
use shardloom_protocol::workload::WorkloadSpec;

/// A method of a workload, or a path of one of wasi:http.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Clients call it, too.
    ForClients,
    /// The host calls it, and no client: `--host-only`.
    ForHost,
    /// A path that two readers could take for different ones, where some are for the host.
    Unclear,
}

impl Part {
    /// Which it is that is called by this method, or by this path and query.
    pub fn of(spec: &WorkloadSpec, called: &str) -> Part {
        let host_only = &spec.host_only;
        if host_only.is_empty() {
            return Part::ForClients;
        }
        let is_for_host = match &spec.http {
            None => host_only.contains(called),
            Some(_) => {
                let path = called.split(['?', '#']).next().unwrap_or_default();
                let Some(path) = segments(path) else { return Part::Unclear };
                host_only.iter().filter_map(|named| segments(named)).any(|named| covers(&named, &path))
            }
        };
        if is_for_host { Part::ForHost } else { Part::ForClients }
    }
}

/// Whether a path is the one that is named, or below it. A `*` stands for one segment.
fn covers(named: &[String], path: &[String]) -> bool {
    let alike = |(named, segment): (&String, &String)| named == "*" || named == segment;
    named.len() <= path.len() && named.iter().zip(path).all(alike)
}

/// The segments of a path, decoded, or none where it is not in normal form: components differ in what they
/// take such a one for. Some go by neither case nor parameters (`;`) nor a slash at the end, so these count
/// for nothing.
pub fn segments(path: &str) -> Option<Vec<String>> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Some(Vec::new());
    }
    path.split('/').map(segment).collect()
}

fn segment(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let plain = parts.next().unwrap_or_default();
    // Whatever needs no encoding is written as it is, and nothing encoded parts a path.
    let is_needed = |part: &str| {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        byte.is_some_and(|byte| !byte.is_ascii_alphanumeric() && !b"-._~/\\".contains(&byte) && byte >= b' ')
    };
    if plain.contains('\\') || !parts.all(|part| is_needed(part) && !part.contains('\\')) {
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
    fn a_path_has_one_form() {
        let read = |path| segments(path).map(|segments| segments.join("|"));
        for path in ["/rooms/7/release", "rooms/7/release", "/Rooms/7/Release/", "/rooms/7/release;v=1"] {
            assert_eq!(read(path).as_deref(), Some("rooms|7|release"), "{path:?}");
        }
        assert_eq!(read("/").as_deref(), Some(""));
        assert_eq!(read("/gr%C3%BC%c3%9fe/a%20b%2Cc").as_deref(), Some("grüße|a b,c"));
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
            assert_eq!(read(path), None, "{path:?}");
        }
    }
}
