//! Grants: the permissions of a workload to access anything beyond its own state. They are set at deploy, and
//! there are none by default.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum size of a DNS hostname.
const HOST_BYTES_MAX: usize = 253;

/// Maximum size of a workload name.
const WORKLOAD_BYTES_MAX: usize = 255;

/// The name that stands for [`HttpHosts::Public`]. A host of that name is written with a trailing dot.
const PUBLIC: &str = "public";

/// One grant. Written `http:HOSTS`, `http:HOSTS:PORT`, `call:WORKLOAD`, `ask:WORKLOAD` or `invoke:WORKLOAD`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Grant {
    /// HTTP or HTTPS requests.
    Http {
        hosts: HttpHosts,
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

/// The hosts of an HTTP grant. Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HttpHosts {
    /// One hostname or IP address. An IPv6 address has no brackets.
    Exact(String),
    /// `*.DOMAIN`: the names below a domain, at any depth, if they have a public address.
    Subdomains(String),
    /// `public`: any host that has a public address.
    Public,
}

/// The text is not a valid grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid grant; use http:HOST, http:*.DOMAIN or http:public with an optional :PORT, \
     call:WORKLOAD, ask:WORKLOAD or invoke:WORKLOAD"
)]
pub struct GrantError(String);

impl Grant {
    /// Whether the grant covers this host and port. The sender must still check the host's address.
    pub fn allows_http(&self, host: &str, port: u16) -> bool {
        let Grant::Http { hosts, port: granted_port } = self else { return false };
        hosts.contains(strip_host(host)) && granted_port.is_none_or(|granted_port| granted_port == port)
    }

    /// Whether this is an HTTP grant for more than one host. Such a grant reaches only public addresses,
    /// because others control the DNS records of its hosts.
    pub fn is_wildcard(&self) -> bool {
        matches!(self, Grant::Http { hosts: HttpHosts::Subdomains(_) | HttpHosts::Public, .. })
    }

    /// Reinterprets a grant that was written below format level 12, when `public` was a hostname.
    pub fn with_literal_host(self) -> Grant {
        match self {
            Grant::Http { hosts: HttpHosts::Public, port } => {
                Grant::Http { hosts: HttpHosts::Exact(PUBLIC.to_owned()), port }
            }
            grant => grant,
        }
    }

    /// Returns the form for the control log and backups. There, `http:public` remains the host of that name,
    /// and all public hosts are `http:*`, which older builds reject.
    pub(crate) fn to_stored(&self) -> String {
        let text = self.to_string();
        match self {
            Grant::Http { hosts: HttpHosts::Public, .. } => text.replacen(PUBLIC, "*", 1),
            Grant::Http { hosts: HttpHosts::Exact(host), .. } if host == PUBLIC => text.replacen('.', "", 1),
            _ => text,
        }
    }

    /// The inverse of [`Grant::to_stored`].
    pub(crate) fn from_stored(text: &str) -> Result<Grant, GrantError> {
        if text == "http:*" || text.starts_with("http:*:") {
            return text.replacen('*', PUBLIC, 1).parse();
        }
        text.parse().map(Grant::with_literal_host)
    }

    /// Returns the full name of the workload that the grant is for, if any.
    pub fn workload(&self) -> Option<&str> {
        match self {
            Grant::Call { workload } | Grant::Ask { workload } | Grant::Invoke { workload } => Some(workload),
            _ => None,
        }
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

impl HttpHosts {
    fn parse(text: &str) -> Option<HttpHosts> {
        if text == PUBLIC {
            return Some(HttpHosts::Public);
        }
        let domain = text.strip_prefix("*.");
        let host = strip_host(domain.unwrap_or(text)).to_ascii_lowercase();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':');
        if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.chars().all(is_plain) {
            return None;
        }
        if domain.is_none() {
            return Some(HttpHosts::Exact(host));
        }
        let is_domain = !host.contains(':') && !host.split('.').any(str::is_empty) && !ends_in_number(&host);
        is_domain.then_some(HttpHosts::Subdomains(host))
    }

    fn contains(&self, host: &str) -> bool {
        match self {
            HttpHosts::Exact(granted) => host.eq_ignore_ascii_case(granted),
            HttpHosts::Subdomains(domain) => {
                let host = host.to_ascii_lowercase();
                host.strip_suffix(domain).is_some_and(|labels| labels.len() > 1 && labels.ends_with('.'))
            }
            HttpHosts::Public => true,
        }
    }
}

impl fmt::Display for HttpHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HttpHosts::Exact(host) if host == PUBLIC => write!(f, "{host}."),
            HttpHosts::Exact(host) if host.contains(':') => write!(f, "[{host}]"),
            HttpHosts::Exact(host) => f.write_str(host),
            HttpHosts::Subdomains(domain) => write!(f, "*.{domain}"),
            HttpHosts::Public => f.write_str(PUBLIC),
        }
    }
}

/// Whether a host's last label is a decimal, octal or hexadecimal number. Resolvers read such a host as an
/// IPv4 address, as in `127.1` and `0x7f000001`.
pub fn ends_in_number(host: &str) -> bool {
    let label = host.rsplit('.').next().unwrap_or(host);
    match label.strip_prefix("0x").or_else(|| label.strip_prefix("0X")) {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_digit()),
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
        Ok(Grant::Http { hosts: HttpHosts::parse(host).ok_or_else(error)?, port })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Grant::Http { hosts, port: None } => write!(f, "http:{hosts}"),
            Grant::Http { hosts, port: Some(port) } => write!(f, "http:{hosts}:{port}"),
            Grant::Call { workload } => write!(f, "call:{workload}"),
            Grant::Ask { workload } => write!(f, "ask:{workload}"),
            Grant::Invoke { workload } => write!(f, "invoke:{workload}"),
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
    fn wildcards_match_subdomains_or_any_host() {
        for host in ["a.example.com", "A.b.Example.com."] {
            assert!(allows("http:*.Example.com", host, 80), "{host}");
        }
        for host in ["example.com", ".example.com", "badexample.com", "a.example.com.evil.org"] {
            assert!(!allows("http:*.example.com", host, 80), "{host}");
        }
        assert!(!allows("http:*.example.com:443", "a.example.com", 80));
        assert!(allows("http:public:443", "example.org", 443));
        assert!(!allows("http:public:443", "example.org", 80));
        assert!(allows("http:public.", "public", 80) && !allows("http:public.", "example.org", 80));
    }

    #[test]
    fn stored_host_named_public_stays_one_host() {
        for (stored, shown, is_wildcard) in [
            ("http:public", "http:public.", false),
            ("http:public:80", "http:public.:80", false),
            ("http:public.example", "http:public.example", false),
            ("http:*", "http:public", true),
            ("http:*:80", "http:public:80", true),
            ("http:*.public", "http:*.public", true),
        ] {
            let grant = Grant::from_stored(stored).unwrap();
            assert_eq!((grant.to_string().as_str(), grant.is_wildcard()), (shown, is_wildcard));
            assert_eq!(shown.parse::<Grant>().unwrap().to_stored(), stored);
        }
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
            "http:*.",
            "http:*..com",
            "http:*example.com",
            "http:*.*.com",
            "http:a.*.com",
            "http:*.0.0.1",
            "http:*.[::1]",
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
