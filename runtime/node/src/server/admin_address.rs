//! The address of the dashboard and its API. No workload is ever served there, so no workload's page shares
//! its origin.
//!
//! It is reachable in three ways: on a dedicated port (`--admin`), under a loopback hostname on the client
//! port, and under an operator-chosen name (`--admin-url`), such as a proxy's.

use std::sync::OnceLock;

/// A hostname that browsers resolve to loopback without a DNS lookup.
const LOOPBACK_HOST: &str = "shardloom.localhost";

/// The dashboard's URL and port.
#[derive(Debug, Default)]
pub struct AdminAddress {
    /// Scheme, hostname and port from `--admin-url`.
    pub url: OnceLock<String>,
    /// The admin port. Unset if it could not be bound.
    pub port: OnceLock<u16>,
}

/// The origin through which a browser reached the client port.
#[derive(Debug, Clone, Copy)]
pub struct RequestOrigin<'a> {
    /// The requested host, including the port if one was given.
    pub authority: &'a str,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// Whether the request says that a proxy forwarded it.
    pub is_proxied: bool,
}

/// Splits an authority into its hostname and unparsed port.
fn split_authority(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        // The colons of an IPv6 address are inside brackets.
        Some((name, port)) if !port.contains(']') => (name, Some(port)),
        _ => (authority, None),
    }
}

impl AdminAddress {
    /// Returns whether a request for this authority is addressed to the dashboard, on whichever port it
    /// arrives.
    pub fn matches_authority(&self, authority: &str) -> bool {
        let (name, _) = split_authority(authority);
        let admin_url = self.url.get().and_then(|url| url.split_once("://"));
        name.trim_end_matches('.').eq_ignore_ascii_case(LOOPBACK_HOST)
            || admin_url.is_some_and(|(_, admin_authority)| admin_authority.eq_ignore_ascii_case(authority))
    }

    /// Returns whether `host` is one of the dashboard's hostnames, which workloads cannot use.
    pub fn is_reserved_host(&self, host: &str) -> bool {
        let admin_url = self.url.get().and_then(|url| url.split_once("://"));
        let is_admin_host = admin_url.is_some_and(|(_, admin_authority)| {
            split_authority(admin_authority).0.eq_ignore_ascii_case(host)
        });
        is_admin_host || host.eq_ignore_ascii_case(LOOPBACK_HOST)
    }

    /// Returns the dashboard's base URL for a browser, if it can be determined.
    pub fn url_for(&self, origin: RequestOrigin<'_>) -> Option<String> {
        if let Some(url) = self.url.get() {
            return Some(url.clone());
        }
        // There is no way to know which ports and hostnames the proxy forwards.
        if origin.is_proxied {
            return None;
        }
        let (name, port) = split_authority(origin.authority);
        let is_loopback = name.eq_ignore_ascii_case("localhost") || name == "127.0.0.1";
        if is_loopback && origin.scheme == "http" {
            // This needs only one open port, which suits containers. It is HTTP only, because a certificate
            // would not cover the hostname.
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            return Some(format!("http://{LOOPBACK_HOST}{port}"));
        }
        self.port.get().map(|port| format!("{}://{name}:{port}", origin.scheme))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: Option<&str>, port: Option<u16>) -> AdminAddress {
        let address = AdminAddress::default();
        if let Some(url) = url {
            address.url.set(url.into()).unwrap();
        }
        if let Some(port) = port {
            address.port.set(port).unwrap();
        }
        address
    }

    fn redirect_url(address: &AdminAddress, scheme: &'static str, authority: &str) -> Option<String> {
        address.url_for(RequestOrigin { authority, scheme, is_proxied: false })
    }

    #[test]
    fn url_depends_on_requested_host() {
        let with_port = address(None, Some(7081));
        for (scheme, authority, expected) in [
            ("http", "localhost:7080", "http://shardloom.localhost:7080"),
            ("http", "127.0.0.1:9080", "http://shardloom.localhost:9080"),
            ("http", "localhost", "http://shardloom.localhost"),
            ("https", "localhost:7080", "https://localhost:7081"),
            ("https", "node-1.example:7080", "https://node-1.example:7081"),
            ("http", "10.0.0.1", "http://10.0.0.1:7081"),
            ("http", "[::1]:7080", "http://[::1]:7081"),
            ("http", "[::1]", "http://[::1]:7081"),
        ] {
            assert_eq!(redirect_url(&with_port, scheme, authority).as_deref(), Some(expected), "{authority}");
        }
        let by_proxy = RequestOrigin { authority: "shop.example", scheme: "http", is_proxied: true };
        assert_eq!(with_port.url_for(by_proxy), None);
        assert_eq!(redirect_url(&address(None, None), "http", "10.0.0.1:7080"), None);
        let with_url = address(Some("https://admin.example"), None);
        assert_eq!(with_url.url_for(by_proxy).as_deref(), Some("https://admin.example"));
    }

    #[test]
    fn dashboard_hostnames_are_reserved() {
        let with_url = address(Some("https://shop.example:7081"), None);
        assert!(
            with_url.matches_authority("shardloom.localhost:7080")
                && with_url.matches_authority("SHOP.example:7081")
        );
        assert!(!with_url.matches_authority("shop.example") && !with_url.matches_authority("localhost:7080"));
        assert!(
            with_url.is_reserved_host("shop.example") && with_url.is_reserved_host("shardloom.localhost")
        );
        assert!(!with_url.is_reserved_host("pages.example"));
    }
}
