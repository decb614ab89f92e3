//! What a component of wasi:http is told of the way that its request has come: `x-forwarded-*`, as behind any
//! proxy.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName};
use ipnet::IpNet;

use super::connection::{Peer, Secured};

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Those that say who asks, and by which way. Clients cannot: only a proxy that is trusted is believed.
pub(super) const NAMES: [&str; 6] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-real-ip",
];

/// By which way a request has come: as a trusted proxy says, or else as this node sees it.
pub(super) struct Came {
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    /// The host that a proxy was asked for, with the port if there was one.
    pub(super) host: Option<String>,
    /// What the proxy has taken from the path.
    prefix: String,
    /// Who has asked, and the trusted proxies between, this connection's far end last.
    addresses: String,
}

impl Came {
    /// What these headers and the connection say.
    pub(super) fn of(request: &Request, trusted: &[IpNet]) -> Came {
        let headers = request.headers();
        let peer = request.extensions().get::<Peer>().map(|Peer(address)| address.ip().to_canonical());
        let is_trusted = |ip: &IpAddr| trusted.iter().any(|net| net.contains(ip));
        let by_proxy = peer.as_ref().is_some_and(is_trusted);
        // Each proxy adds its own behind what it was sent: the last one is the trusted proxy's.
        let last = |name: &HeaderName| values(headers, name).rfind(|_| by_proxy).map(str::to_owned);
        let is_secured = match last(&PROTO) {
            Some(scheme) => scheme.eq_ignore_ascii_case("https"),
            None => request.extensions().get::<Secured>().is_some(),
        };
        let mut addresses: Vec<IpAddr> = peer.into_iter().collect();
        for told in values(headers, &FOR).rev() {
            if !addresses.last().is_some_and(is_trusted) {
                break;
            }
            // What was before that, anybody may have made up.
            let Some(address) = address(told) else { break };
            addresses.push(address);
        }
        let addresses: Vec<String> = addresses.iter().rev().map(ToString::to_string).collect();
        Came {
            scheme: if is_secured { "https" } else { "http" },
            host: last(&HOST),
            prefix: last(&PREFIX).unwrap_or_default(),
            addresses: addresses.join(", "),
        }
    }

    /// What stands before the path of a request in its client's address; `host` is where it was asked.
    pub(super) fn root(&self, host: &str) -> String {
        format!("{}://{host}{}", self.scheme, self.prefix.trim_end_matches('/'))
    }

    /// The headers by which a component hears of it; `base` is the path that it lies below, and `host` where
    /// it was asked.
    pub(super) fn told(self, base: &str, host: &str) -> Vec<(String, String)> {
        let pairs = [
            (FOR, self.addresses),
            (HOST, host.to_owned()),
            (PREFIX, format!("{}{base}", self.prefix.trim_end_matches('/'))),
            (PROTO, self.scheme.to_owned()),
        ];
        let is_said = |(_, value): &(HeaderName, String)| !value.is_empty();
        pairs.into_iter().filter(is_said).map(|(name, value)| (name.as_str().to_owned(), value)).collect()
    }
}

/// All values of a header that is a list, in order.
fn values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl DoubleEndedIterator<Item = &'a str> {
    let lines: Vec<&str> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
    let values: Vec<&str> = lines.into_iter().flat_map(|line| line.split(',')).map(str::trim).collect();
    values.into_iter().filter(|value| !value.is_empty())
}

/// An address as proxies write it: with a port, or an IPv6 one between brackets.
fn address(text: &str) -> Option<IpAddr> {
    let bare = text.trim_start_matches('[').split(']').next().unwrap_or_default();
    let ip = bare.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()));
    ip.map(|ip: IpAddr| ip.to_canonical())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn said(from: &str, headers: &[(&'static str, &str)]) -> Vec<String> {
        let mut request = Request::new(Body::empty());
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        request.extensions_mut().insert(Peer(SocketAddr::new(from.parse().unwrap(), 4000)));
        let came = Came::of(&request, &["10.0.0.0/8".parse().unwrap()]);
        let host = came.host.clone().unwrap_or("node.example".into());
        came.told("/w/shop", &host).into_iter().map(|(_, value)| value).collect()
    }

    #[test]
    fn a_client_cannot_say_who_it_is_and_a_trusted_proxy_can() {
        let headers = [
            ("x-forwarded-for", "192.0.2.9"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "shop.example"),
        ];
        assert_eq!(said("192.0.2.1", &headers), ["192.0.2.1", "node.example", "/w/shop", "http"]);
        assert_eq!(said("10.1.2.3", &headers), ["192.0.2.9, 10.1.2.3", "shop.example", "/w/shop", "https"]);
        assert_eq!(said("::ffff:10.1.2.3", &headers)[0], "192.0.2.9, 10.1.2.3");
    }

    #[test]
    fn what_was_said_before_the_first_stranger_is_not_believed() {
        let by = |told: &'static str| said("10.1.2.3", &[("x-forwarded-for", told)])[0].clone();
        assert_eq!(by("6.6.6.6, 203.0.113.9"), "203.0.113.9, 10.1.2.3");
        assert_eq!(by("6.6.6.6, 203.0.113.9, 10.0.0.7"), "203.0.113.9, 10.0.0.7, 10.1.2.3");
        assert_eq!(by("10.0.0.8"), "10.0.0.8, 10.1.2.3");
        assert_eq!(by("[2001:db8::1]:443, nobody"), "10.1.2.3");
        assert_eq!(by("[2001:db8::1]:443"), "2001:db8::1, 10.1.2.3");
        let twice = [("x-forwarded-host", "forged.example"), ("x-forwarded-host", "shop.example")];
        assert_eq!(said("10.1.2.3", &twice)[1], "shop.example");
    }
}
