//! Client-facing node addresses: scheme, host and port.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use http::Uri;
use http::uri::{Authority, PathAndQuery, Scheme};

/// The base URL of a node. The scheme defaults to `http`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    scheme: Scheme,
    authority: Authority,
}

/// The error returned when a string is not a valid node URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid node URL: expected http://HOST:PORT")]
pub struct AddressError {
    text: String,
}

impl Address {
    /// Returns true if the address does not use TLS.
    pub(crate) fn is_plain(&self) -> bool {
        self.scheme == Scheme::HTTP
    }

    /// Returns true if the address names this machine.
    pub(crate) fn is_loopback(&self) -> bool {
        let host = self.authority.host().trim_start_matches('[').trim_end_matches(']');
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Returns the URL of `path` on this node.
    pub(crate) fn url(&self, path: PathAndQuery) -> Uri {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(self.scheme.clone());
        parts.authority = Some(self.authority.clone());
        parts.path_and_query = Some(path);
        Uri::from_parts(parts).expect("scheme, authority and path form a valid URL")
    }

    /// Returns the address of a peer that this node advertised as `host:port`, or `None` if it is not a
    /// usable address.
    pub(crate) fn peer_address(&self, advertised: &str) -> Option<Address> {
        let authority =
            Authority::from_str(advertised).ok().filter(|authority| authority.port_u16().is_some())?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        // A node that listens on all interfaces may not know its external address.
        let is_unspecified = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        (!is_unspecified).then(|| Address { scheme: self.scheme.clone(), authority })
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Address, AddressError> {
        let invalid = || AddressError { text: text.to_owned() };
        let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let parts = url.parse::<Uri>().map_err(|_| invalid())?.into_parts();
        let path = parts.path_and_query.as_ref().map_or("/", PathAndQuery::as_str);
        match (parts.scheme, parts.authority) {
            (Some(scheme), Some(authority)) if path == "/" && !authority.as_str().contains('@') => {
                Ok(Address { scheme, authority })
            }
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Address {
        text.parse().unwrap()
    }

    #[test]
    fn parses_url_or_host_and_port() {
        assert_eq!(address("127.0.0.1:7080").to_string(), "http://127.0.0.1:7080");
        assert_eq!(address("https://node.example:443/").to_string(), "https://node.example:443");
        for invalid in ["", "http://", "http://host/path", "http://user@host:1", "a b"] {
            assert!(invalid.parse::<Address>().is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn peer_inherits_scheme_and_rejects_unspecified() {
        let peer = |text| address("https://a:1").peer_address(text).map(|address| address.to_string());
        assert_eq!(peer("10.0.0.2:7080").as_deref(), Some("https://10.0.0.2:7080"));
        assert_eq!(peer("[::1]:7080").as_deref(), Some("https://[::1]:7080"));
        for invalid in ["0.0.0.0:7080", "[::]:7080", "host", ""] {
            assert_eq!(peer(invalid), None, "{invalid:?}");
        }
    }
}
