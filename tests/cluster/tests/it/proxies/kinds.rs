//! The proxies of `docs/operations/proxies.md`.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Result, ensure};
use hyper::Version;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::proxy::Proxy;

use super::route::ProxyRoute;
use super::{configuration, with_addresses};

/// Without TLS, nginx needs a separate port for HTTP/2.
const NGINX_HTTP2_PORT: u16 = 8084;

/// A proxy, and the protocol that it uses towards the nodes.
pub(super) struct ProxyKind {
    name: &'static str,
    /// The language tag of its code block in the documentation page.
    language: &'static str,
    port: u16,
    start: fn(&str, &Path, SocketAddr) -> Result<Proxy>,
    /// A text replacement to apply to that block, as [old, new].
    change: Option<[&'static str; 2]>,
}

impl ProxyKind {
    pub(super) fn nginx() -> ProxyKind {
        ProxyKind { name: "nginx", language: "nginx", port: 8080, start: Proxy::nginx, change: None }
    }

    /// Returns the documented proxies, plus HTTP/2 variants of those that can use it towards the nodes.
    pub(super) fn all() -> [ProxyKind; 5] {
        let haproxy = || ProxyKind {
            name: "HAProxy",
            language: "haproxy",
            port: 8081,
            start: Proxy::haproxy,
            change: None,
        };
        let caddy = || ProxyKind {
            name: "Caddy",
            language: "caddyfile",
            port: 8083,
            start: Proxy::caddy,
            change: None,
        };
        let haproxy_http2 = Some([" check\n", " check proto h2\n"]);
        let caddy_http2 = Some(["transport http {", "transport http {\nversions h2c"]);
        [
            ProxyKind::nginx(),
            haproxy(),
            ProxyKind { name: "HAProxy, on by HTTP/2", change: haproxy_http2, ..haproxy() },
            caddy(),
            ProxyKind { name: "Caddy, on by HTTP/2", change: caddy_http2, ..caddy() },
        ]
    }

    /// Starts the proxy on `host`, and returns the routes through it.
    pub(super) fn start(&self, cluster: &Cluster, host: IpAddr) -> Result<(Proxy, [ProxyRoute; 2])> {
        let directory = cluster.directory().join(self.name.replace('/', ""));
        fs::create_dir(&directory)?;
        let mut text = with_addresses(&configuration(self.language)?, cluster, &host.to_string());
        if let Some([old, new]) = self.change {
            ensure!(text.contains(old), "{} has an unexpected configuration", self.name);
            text = text.replace(old, new);
        }
        let (address, mut http2) = (SocketAddr::new(host, self.port), SocketAddr::new(host, self.port));
        if self.language == "nginx" {
            // Without TLS, nginx accepts only one HTTP version per port.
            http2.set_port(NGINX_HTTP2_PORT);
            text = text
                .replace(&format!("listen {address};"), &format!("listen {address};\nlisten {http2} http2;"));
        }
        let routes = [(address, Version::HTTP_11), (http2, Version::HTTP_2)]
            .map(|(proxy, version)| ProxyRoute { proxy, version, name: self.name, client: 0 });
        Ok(((self.start)(&text, &directory, address)?, routes))
    }
}
