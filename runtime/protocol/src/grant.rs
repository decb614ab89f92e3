//! Grants: the permissions of a workload to access anything beyond its own state. They are set at deploy, and
//! there are none by default.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum size of a DNS hostname.
const HOST_BYTES_MAX: usize = 253;

/// Maximum size of a workload name.
const WORKLOAD_BYTES_MAX: usize = 255;

/// One grant. Written `http:HOST`, `http:HOST:PORT`, `call:WORKLOAD`, `ask:WORKLOAD` or `invoke:WORKLOAD`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Grant {
    /// HTTP or HTTPS requests to one host.
    Http {
        /// The lower-case hostname or IP address. An IPv6 address has no brackets.
        host: String,
        /// The allowed port, or `None` for any.
        port: Option<u16>,
    },
    /// Messages to the keys of another workload.
    Call { workload: String },
    /// Queries to the keys of another workload.
    Ask { workload: String },
    /// A gateway's calls to a workload.
    Invoke { workload: String },
}

/// The text is not a valid grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid grant; use http:HOST or http:HOST:PORT with a single hostname, call:WORKLOAD, \
     ask:WORKLOAD or invoke:WORKLOAD"
)]
pub struct GrantError(String);

impl Grant {
    /// Whether the grant allows a request to this host and port.
    pub fn allows_http(&self, host: &str, port: u16) -> bool {
        let Grant::Http { host: granted_host, port: granted_port } = self else { return false };
        strip_host(host).eq_ignore_ascii_case(granted_host)
            && granted_port.is_none_or(|granted_port| granted_port == port)
    }

    /// Whether the grant allows messages to the workload `target`.
    pub fn allows_messages(&self, target: &str) -> bool {
        matches!(self, Grant::Call { workload } if workload == target)
    }

    /// Whether the grant allows queries to the workload `target`.
    pub fn allows_queries(&self, target: &str) -> bool {
        matches!(self, Grant::Ask { workload } if workload == target)
    }
}

/// Strips the brackets of an IPv6 address, and the trailing dot of a fully qualified name.
pub fn strip_host(host: &str) -> &str {
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    inner.unwrap_or(host).trim_end_matches('.')
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Grant, GrantError> {
        let error = || GrantError(text.to_owned());
        let parse_name = |name: &str| (1..=WORKLOAD_BYTES_MAX).contains(&name.len()).then(|| name.to_owned());
        if let Some(workload) = text.strip_prefix("call:") {
            return parse_name(workload).map(|workload| Grant::Call { workload }).ok_or_else(error);
        }
        if let Some(workload) = text.strip_prefix("ask:") {
            return parse_name(workload).map(|workload| Grant::Ask { workload }).ok_or_else(error);
        }
        if let Some(workload) = text.strip_prefix("invoke:") {
            return parse_name(workload).map(|workload| Grant::Invoke { workload }).ok_or_else(error);
        }
        let authority = text.strip_prefix("http:").ok_or_else(error)?;
        let (host, port) = match authority.rsplit_once(':') {
            // The colons in an IPv6 address without brackets do not introduce a port.
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                (host, Some(port.parse().ok().filter(|port| *port > 0).ok_or_else(error)?))
            }
            _ => (authority, None),
        };
        let host = strip_host(host).to_ascii_lowercase();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':');
        if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.chars().all(is_plain) {
            return Err(error());
        }
        Ok(Grant::Http { host, port })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = match self {
            Grant::Http { host, port } => (host, port),
            Grant::Call { workload } => return write!(f, "call:{workload}"),
            Grant::Ask { workload } => return write!(f, "ask:{workload}"),
            Grant::Invoke { workload } => return write!(f, "invoke:{workload}"),
        };
        match (host.contains(':'), port) {
            (false, None) => write!(f, "http:{host}"),
            (true, None) => write!(f, "http:[{host}]"),
            (false, Some(port)) => write!(f, "http:{host}:{port}"),
            (true, Some(port)) => write!(f, "http:[{host}]:{port}"),
        }
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> String {
        grant.to_string()
    }
}

impl TryFrom<String> for Grant {
    type Error = GrantError;

    fn try_from(text: String) -> Result<Grant, GrantError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(grant: &str, host: &str, port: u16) -> bool {
        grant.parse::<Grant>().unwrap().allows_http(host, port)
    }

    #[test]
    fn grant_matches_only_its_host() {
        assert!(allows("http:example.com", "Example.COM", 443));
        assert!(allows("http:example.com", "example.com.", 8080));
        assert!(!allows("http:example.com", "www.example.com", 80));
        assert!(!allows("http:example.com", "example.com.evil.org", 80));
        assert!(!allows("http:example.com:443", "example.com", 80));
        assert!(allows("http:[2001:db8::1]:80", "[2001:db8::1]", 80));
        assert!(allows("http:2001:db8::1", "[2001:db8::1]", 80));
    }

    #[test]
    fn round_trips_and_rejects_invalid_text() {
        for text in [
            "http:example.com",
            "http:example.com:443",
            "http:10.0.0.7",
            "http:[2001:db8::1]:80",
            "call:billing",
        ] {
            assert_eq!(text.parse::<Grant>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "call:",
            "http:",
            "http:*",
            "http:a/b",
            "http:a:0",
            "http:a:x",
            "https:a",
            "tcp:a",
            "http:user@a",
        ] {
            assert!(text.parse::<Grant>().is_err(), "{text:?}");
        }
    }
}
