//! HTTP agents for reaching a server directly, through a proxy, or as the local node, and the certificates
//! that they trust.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use shardloom_transport::outbound::{install_cryptography, system_ca_certificates};
use shardloom_transport::pem::{missing_block_message, normalize};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig};
use ureq::{Agent, Proxy, ProxyBuilder, ProxyProtocol};

use crate::client_error::ClientError;

/// How long to wait for a connection before the next server is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The most requests that a command sends at once. Each has a thread, and keeps its connection.
pub(crate) const CONCURRENT_REQUESTS_MAX: usize = 64;
/// The timeout for probing whether the local node uses TLS.
const TLS_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The first byte of a TLS alert, which a TLS server sends in response to plain HTTP.
const TLS_ALERT: u8 = 21;

/// The HTTP agents for each kind of server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Agents {
    /// The certificates from `--ca-cert`.
    tls_config: Option<TlsConfig>,
    plain: Agent,
    /// Created on first use of HTTPS, because loading the system CAs takes longer than most commands.
    https: Arc<OnceLock<[Agent; 2]>>,
    /// The local node's URL and agent, if the user did not specify a server.
    local: Option<(String, Agent)>,
}

impl Agents {
    /// Creates agents that trust the certificates in the given PEM file, or [`system_tls_config`] if there is
    /// none.
    pub(crate) fn new(ca_file: Option<&Path>) -> Result<Agents, ClientError> {
        let tls_config = ca_file.map(tls_config_from_pem).transpose()?;
        Ok(Agents {
            tls_config,
            plain: agent(TlsConfig::default(), None),
            https: Default::default(),
            local: None,
        })
    }

    /// Returns the URL of the node that listens on a local address, and accepts any certificate from it. The
    /// certificate is issued for the node's external names, and the traffic does not leave the machine.
    pub(crate) fn register_local_node(&mut self, address: SocketAddr) -> String {
        if !speaks_tls(address) {
            return format!("http://{address}");
        }
        let server = format!("https://{address}");
        self.local =
            Some((server.clone(), agent(TlsConfig::builder().disable_verification(true).build(), None)));
        server
    }

    /// Returns the agent to use for `server`.
    pub(crate) fn for_server(&self, server: &str) -> &Agent {
        match &self.local {
            Some((local, agent)) if local == server => agent,
            _ if !server.starts_with("https://") => &self.plain,
            _ => {
                let tls_config = || self.tls_config.clone().unwrap_or_else(system_tls_config);
                let build = || [agent(tls_config(), None), agent(tls_config(), proxy())];
                &self.https.get_or_init(build)[usize::from(!is_loopback(server))]
            }
        }
    }
}

/// Returns whether the server's URL names this machine.
pub(crate) fn is_loopback(server: &str) -> bool {
    let authority = server.split_once("://").map_or(server, |(_, rest)| rest);
    let authority = authority.split('/').next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn agent(tls: TlsConfig, proxy: Option<Proxy>) -> Agent {
    install_cryptography();
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(CONCURRENT_REQUESTS_MAX)
        .max_idle_connections_per_host(CONCURRENT_REQUESTS_MAX)
        .proxy(proxy)
        .tls_config(tls)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .user_agent(concat!("shardloom/", env!("CARGO_PKG_VERSION")));
    config.build().new_agent()
}

/// Returns the proxy from `HTTPS_PROXY`, with the exceptions in `NO_PROXY`. Plain HTTP is never proxied,
/// because the proxy could read the token.
fn proxy() -> Option<Proxy> {
    let env_var = |name: &str| {
        [name, &name.to_lowercase()]
            .iter()
            .find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()))
    };
    // ureq's own lookup would prefer `ALL_PROXY`.
    let configured_proxy = Proxy::new(&env_var("HTTPS_PROXY")?).ok()?;
    if !matches!(configured_proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        return None;
    }
    let mut proxy = Proxy::builder(configured_proxy.protocol())
        .host(configured_proxy.host())
        .port(configured_proxy.port());
    if let Some(user) = configured_proxy.username() {
        proxy = proxy.username(user).password(configured_proxy.password().unwrap_or_default());
    }
    let exceptions = env_var("NO_PROXY").unwrap_or_default();
    exceptions
        .split(',')
        .map(str::trim)
        .filter(|host| !host.is_empty())
        .fold(proxy, ProxyBuilder::no_proxy)
        .build()
        .ok()
}

fn speaks_tls(address: SocketAddr) -> bool {
    let first_byte = || {
        let mut stream = TcpStream::connect_timeout(&address, TLS_PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(TLS_PROBE_TIMEOUT))?;
        stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n")?;
        let mut first = [0];
        stream.read_exact(&mut first).map(|()| first[0])
    };
    first_byte().is_ok_and(|byte| byte == TLS_ALERT)
}

/// Returns a TLS config that trusts the system CAs, or the CAs that browsers trust if the system has none.
fn system_tls_config() -> TlsConfig {
    static AUTHORITIES: LazyLock<Vec<Certificate<'static>>> = LazyLock::new(|| {
        system_ca_certificates().iter().map(|der| Certificate::from_der(der).to_owned()).collect()
    });
    match AUTHORITIES.is_empty() {
        true => TlsConfig::default(),
        false => TlsConfig::builder().root_certs(RootCerts::new_with_certs(&AUTHORITIES)).build(),
    }
}

/// Returns a TLS config that trusts only the certificates in a PEM file.
fn tls_config_from_pem(path: &Path) -> Result<TlsConfig, ClientError> {
    let trust_error = |reason: String| ClientError::Trust { path: path.display().to_string(), reason };
    let pem = std::fs::read(path).map_err(|error| trust_error(error.to_string()))?;
    let certificates: Vec<Certificate<'static>> = ureq::tls::parse_pem(&normalize(&pem))
        .filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(Ok(certificate)),
            Ok(_) => None,
            Err(_) => Some(Err(trust_error(
                "the file contains a malformed certificate; check that it was copied in full".into(),
            ))),
        })
        .collect::<Result<_, _>>()?;
    if certificates.is_empty() {
        return Err(trust_error(missing_block_message(&pem, "certificate")));
    }
    Ok(TlsConfig::builder().root_certs(RootCerts::new_with_certs(&certificates)).build())
}
