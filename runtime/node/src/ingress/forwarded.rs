//! The `x-forwarded-*` headers, which tell a wasi:http component how its request arrived, as any proxy would.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, HeaderName};
use ipnet::IpNet;

use super::connection::{RemoteAddr, ViaTls};

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Headers that identify the client and the request's route. They are only accepted from trusted proxies.
pub(super) const NAMES: [&str; 6] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-real-ip",
];

/// The header in which a Worker expects its client's address.
const CONNECTING_IP: HeaderName = HeaderName::from_static("cf-connecting-ip");

/// Returns whether a request's connection is from this machine.
pub(super) fn is_from_loopback(extensions: &Extensions) -> bool {
    extensions
        .get::<RemoteAddr>()
        .is_some_and(|RemoteAddr(address)| address.ip().to_canonical().is_loopback())
}

/// Returns whether a proxy has passed the request on, by its own account.
pub(super) fn is_forwarded(headers: &HeaderMap) -> bool {
    NAMES.into_iter().chain(["via"]).any(|name| headers.contains_key(name))
}

/// Replaces the client's `cf-*` headers, which programs for Cloudflare trust, with the client's address.
/// `forwarding_headers` is the result of [`ForwardingInfo::into_headers`].
pub(super) fn set_connecting_ip(headers: &mut HeaderMap, forwarding_headers: &[(String, String)]) {
    for name in Vec::from_iter(headers.keys().filter(|name| name.as_str().starts_with("cf-")).cloned()) {
        headers.remove(name);
    }
    let addresses = forwarding_headers.iter().find(|(name, _)| name == FOR.as_str());
    if let Some(client) = addresses.and_then(|(_, addresses)| addresses.split(',').next()?.parse().ok()) {
        headers.insert(CONNECTING_IP, client);
    }
}

/// How a request arrived, according to a trusted proxy or else as seen by this node.
pub(super) struct ForwardingInfo {
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    /// The host that the client requested from the proxy, including any port.
    pub(super) host: Option<String>,
    /// The path prefix that the proxy removed.
    prefix: String,
    /// The addresses of the client and the trusted proxies, ending with this connection's remote address.
    addresses: String,
}

impl ForwardingInfo {
    pub(super) fn from_request(request: &Request, trusted_proxies: &[IpNet]) -> ForwardingInfo {
        let headers = request.headers();
        let peer =
            request.extensions().get::<RemoteAddr>().map(|RemoteAddr(address)| address.ip().to_canonical());
        let is_trusted = |ip: &IpAddr| trusted_proxies.iter().any(|net| net.contains(ip));
        let by_proxy = peer.as_ref().is_some_and(is_trusted);
        // Each proxy appends to the values that it received, so the last one is the trusted proxy's.
        let last = |name: &HeaderName| values(headers, name).rfind(|_| by_proxy).map(str::to_owned);
        let is_https = match last(&PROTO) {
            Some(scheme) => scheme.eq_ignore_ascii_case("https"),
            None => request.extensions().get::<ViaTls>().is_some(),
        };
        let mut addresses: Vec<IpAddr> = peer.into_iter().collect();
        for hop in values(headers, &FOR).rev() {
            if !addresses.last().is_some_and(is_trusted) {
                break;
            }
            // Any earlier entry could be forged.
            let Some(address) = parse_address(hop) else { break };
            addresses.push(address);
        }
        let addresses: Vec<String> = addresses.iter().rev().map(ToString::to_string).collect();
        ForwardingInfo {
            scheme: if is_https { "https" } else { "http" },
            host: last(&HOST),
            prefix: last(&PREFIX).unwrap_or_default(),
            addresses: addresses.join(", "),
        }
    }

    /// Returns the client's URL up to the request path. `host` is the host that the client requested.
    pub(super) fn root(&self, host: &str) -> String {
        format!("{}://{host}{}", self.scheme, self.prefix.trim_end_matches('/'))
    }

    /// Returns the headers for a component. `base` is the path under which it is mounted, and `host` is the
    /// host that the client requested.
    pub(super) fn into_headers(self, base: &str, host: &str) -> Vec<(String, String)> {
        let pairs = [
            (FOR, self.addresses),
            (HOST, host.to_owned()),
            (PREFIX, format!("{}{base}", self.prefix.trim_end_matches('/'))),
            (PROTO, self.scheme.to_owned()),
        ];
        let has_value = |(_, value): &(HeaderName, String)| !value.is_empty();
        pairs.into_iter().filter(has_value).map(|(name, value)| (name.as_str().to_owned(), value)).collect()
    }
}

/// Returns all values of a list-valued header, in order.
fn values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a str> {
    let lines: Vec<&str> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
    let values: Vec<&str> = lines.into_iter().flat_map(|line| line.split(',')).map(str::trim).collect();
    values.into_iter().filter(|value| !value.is_empty())
}

/// Parses an address as proxies write it, optionally with a port or with brackets around IPv6.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare_address = text.trim_start_matches('[').split(']').next().unwrap_or_default();
    let ip =
        bare_address.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()));
    ip.map(|ip: IpAddr| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn forwarded_values(remote_ip: &str, headers: &[(&'static str, &str)]) -> Vec<String> {
        let mut request = Request::new(Body::empty());
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        request.extensions_mut().insert(RemoteAddr(SocketAddr::new(remote_ip.parse().unwrap(), 4000)));
        let forwarding_info = ForwardingInfo::from_request(&request, &["10.0.0.0/8".parse().unwrap()]);
        let host = forwarding_info.host.clone().unwrap_or("node.example".into());
        forwarding_info.into_headers("/w/shop", &host).into_iter().map(|(_, value)| value).collect()
    }

    #[test]
    fn only_trusted_proxies_set_headers() {
        let headers = [
            ("x-forwarded-for", "192.0.2.9"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "shop.example"),
        ];
        assert_eq!(forwarded_values("192.0.2.1", &headers), ["192.0.2.1", "node.example", "/w/shop", "http"]);
        assert_eq!(
            forwarded_values("10.1.2.3", &headers),
            ["192.0.2.9, 10.1.2.3", "shop.example", "/w/shop", "https"]
        );
        assert_eq!(forwarded_values("::ffff:10.1.2.3", &headers)[0], "192.0.2.9, 10.1.2.3");
    }

    #[test]
    fn ignores_hops_before_untrusted_address() {
        let forwarded_for =
            |hops: &'static str| forwarded_values("10.1.2.3", &[("x-forwarded-for", hops)])[0].clone();
        assert_eq!(forwarded_for("6.6.6.6, 203.0.113.9"), "203.0.113.9, 10.1.2.3");
        assert_eq!(forwarded_for("6.6.6.6, 203.0.113.9, 10.0.0.7"), "203.0.113.9, 10.0.0.7, 10.1.2.3");
        assert_eq!(forwarded_for("10.0.0.8"), "10.0.0.8, 10.1.2.3");
        assert_eq!(forwarded_for("[2001:db8::1]:443, nobody"), "10.1.2.3");
        assert_eq!(forwarded_for("[2001:db8::1]:443"), "2001:db8::1, 10.1.2.3");
        let duplicate_headers =
            [("x-forwarded-host", "forged.example"), ("x-forwarded-host", "shop.example")];
        assert_eq!(forwarded_values("10.1.2.3", &duplicate_headers)[1], "shop.example");
    }
}
