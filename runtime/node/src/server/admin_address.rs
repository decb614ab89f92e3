//! Where people find the page, and the API for it: an address at which no workload ever answers, so that no
//! page of a workload shares its origin.
//!
//! There are three ways to it: a port of its own (`--admin`), a name on the port for clients that only this
//! machine can mean, and a name of the operator's (`--admin-url`), as a proxy has it.

use std::sync::OnceLock;

/// A name that browsers look up nowhere: it is this machine.
const OWN_NAME: &str = "shardloom.localhost";

/// What a node knows of its address for people.
#[derive(Debug, Default)]
pub struct AdminAddress {
    /// Scheme, name and port, as `--admin-url` has them.
    pub url: OnceLock<String>,
    /// The port that the node listens on for people; none where it could not be had.
    pub port: OnceLock<u16>,
}

/// How a browser has come to the address for clients.
#[derive(Debug, Clone, Copy)]
pub struct Came<'a> {
    /// The host that it has asked, with the port if it named one.
    pub authority: &'a str,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// Whether a proxy says that it has passed the request on.
    pub by_proxy: bool,
}

/// Name and port; the port as it was written.
fn divided(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        // The colons of an IPv6 address are between brackets.
        Some((name, port)) if !port.contains(']') => (name, Some(port)),
        _ => (authority, None),
    }
}

impl AdminAddress {
    /// Whether a request to this host is for people, on whichever port it comes.
    pub fn is_named(&self, authority: &str) -> bool {
        let (name, _) = divided(authority);
        let own = self.url.get().and_then(|url| url.split_once("://"));
        name.trim_end_matches('.').eq_ignore_ascii_case(OWN_NAME)
            || own.is_some_and(|(_, named)| named.eq_ignore_ascii_case(authority))
    }

    /// Whether a workload would take the name from people.
    pub fn has_name(&self, host: &str) -> bool {
        let own = self.url.get().and_then(|url| url.split_once("://"));
        let is_own = own.is_some_and(|(_, named)| divided(named).0.eq_ignore_ascii_case(host));
        is_own || host.eq_ignore_ascii_case(OWN_NAME)
    }

    /// Where a browser finds the page, if that can be told: scheme, name and port.
    pub fn of_browser(&self, came: Came<'_>) -> Option<String> {
        if let Some(url) = self.url.get() {
            return Some(url.clone());
        }
        // Nobody knows what that proxy passes on.
        if came.by_proxy {
            return None;
        }
        let (name, port) = divided(came.authority);
        let is_here = name.eq_ignore_ascii_case("localhost") || name == "127.0.0.1";
        if is_here && came.scheme == "http" {
            // One open port is enough then, as that of a container. A certificate would not know the name.
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            return Some(format!("http://{OWN_NAME}{port}"));
        }
        self.port.get().map(|port| format!("{}://{name}:{port}", came.scheme))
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

    fn led(address: &AdminAddress, scheme: &'static str, authority: &str) -> Option<String> {
        address.of_browser(Came { authority, scheme, by_proxy: false })
    }

    #[test]
    fn a_browser_is_led_by_the_host_that_it_has_asked() {
        let own = address(None, Some(7081));
        for (scheme, asked, led_to) in [
            ("http", "localhost:7080", "http://shardloom.localhost:7080"),
            ("http", "127.0.0.1:9080", "http://shardloom.localhost:9080"),
            ("http", "localhost", "http://shardloom.localhost"),
            ("https", "localhost:7080", "https://localhost:7081"),
            ("https", "node-1.example:7080", "https://node-1.example:7081"),
            ("http", "10.0.0.1", "http://10.0.0.1:7081"),
            ("http", "[::1]:7080", "http://[::1]:7081"),
            ("http", "[::1]", "http://[::1]:7081"),
        ] {
            assert_eq!(led(&own, scheme, asked).as_deref(), Some(led_to), "{asked}");
        }
        let by_proxy = Came { authority: "shop.example", scheme: "http", by_proxy: true };
        assert_eq!(own.of_browser(by_proxy), None);
        assert_eq!(led(&address(None, None), "http", "10.0.0.1:7080"), None);
        let told = address(Some("https://admin.example"), None);
        assert_eq!(told.of_browser(by_proxy).as_deref(), Some("https://admin.example"));
    }

    #[test]
    fn its_names_are_no_workloads() {
        let told = address(Some("https://shop.example:7081"), None);
        assert!(told.is_named("shardloom.localhost:7080") && told.is_named("SHOP.example:7081"));
        assert!(!told.is_named("shop.example") && !told.is_named("localhost:7080"));
        assert!(told.has_name("shop.example") && told.has_name("shardloom.localhost"));
        assert!(!told.has_name("pages.example"));
    }
}
