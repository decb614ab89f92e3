//! Parses the values of `--find`.

use std::fmt;
use std::str::FromStr;

/// A source of node addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeedSource {
    /// A single address, or all addresses of a hostname.
    Host {
        /// The hostname or IP address.
        host: String,
        /// The peer port. Defaults to this node's peer port.
        port: Option<u16>,
    },
    /// The SRV records of a name, which list hosts and their peer ports.
    Service(String),
    /// The local network, through multicast DNS.
    Lan,
}

/// The error for an invalid `--find` value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseSeedError {
    /// The host or name is missing.
    #[error("{0:?} is missing a host: --find accepts HOST[:PORT], dns:NAME[:PORT], srv:NAME or lan")]
    Empty(String),
    /// The port is invalid.
    #[error(
        "{0:?} has an invalid port: expected 1 to 65535 after the last colon; write IPv6 addresses as \
         [ADDRESS]:PORT"
    )]
    Port(String),
}

impl FromStr for SeedSource {
    type Err = ParseSeedError;

    fn from_str(text: &str) -> Result<SeedSource, ParseSeedError> {
        let text = text.trim();
        let empty = || ParseSeedError::Empty(text.to_owned());
        let (kind, rest) = match text.split_once(':') {
            Some((kind @ ("dns" | "srv"), rest)) => (kind, rest.trim()),
            _ => ("", text),
        };
        match (kind, rest) {
            (_, "") => Err(empty()),
            ("", "lan") => Ok(SeedSource::Lan),
            ("srv", name) => Ok(SeedSource::Service(name.to_owned())),
            (_, host) => {
                let (host, port) = split_port(host).ok_or_else(|| ParseSeedError::Port(text.to_owned()))?;
                let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
                if host.is_empty() {
                    Err(empty())
                } else {
                    Ok(SeedSource::Host { host: host.to_owned(), port })
                }
            }
        }
    }
}

/// Splits `text` into a host and an optional port. Returns `None` if the text after the colon is not a valid
/// port.
fn split_port(text: &str) -> Option<(&str, Option<u16>)> {
    let is_address = text.parse::<std::net::Ipv6Addr>().is_ok() || text.ends_with(']');
    match text.rsplit_once(':').filter(|_| !is_address) {
        None => Some((text, None)),
        Some((host, port)) => {
            let port = port.parse().ok().filter(|port| *port != 0)?;
            Some((host, Some(port)))
        }
    }
}

impl fmt::Display for SeedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SeedSource::Host { host, port } => {
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                match port {
                    Some(port) => write!(f, "{host}:{port}"),
                    None => f.write_str(&host),
                }
            }
            SeedSource::Service(name) => write!(f, "srv:{name}"),
            SeedSource::Lan => f.write_str("lan"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(host: &str, port: Option<u16>) -> Result<SeedSource, ParseSeedError> {
        Ok(SeedSource::Host { host: host.to_owned(), port })
    }

    #[test]
    fn seed_sources_parse_and_format() {
        let parse = |text: &str| text.parse::<SeedSource>();
        assert_eq!(parse("node-1"), host("node-1", None));
        assert_eq!(parse(" node-1.example:7081 "), host("node-1.example", Some(7081)));
        assert_eq!(parse("dns:nodes.example"), host("nodes.example", None));
        assert_eq!(parse("dns:nodes.example:9"), host("nodes.example", Some(9)));
        assert_eq!(parse("10.0.0.1:9"), host("10.0.0.1", Some(9)));
        assert_eq!(parse("::1"), host("::1", None));
        assert_eq!(parse("[::1]:9"), host("::1", Some(9)));
        assert_eq!(
            parse("srv:_shardloom._udp.example"),
            Ok(SeedSource::Service("_shardloom._udp.example".into()))
        );
        assert_eq!(parse("lan"), Ok(SeedSource::Lan));
        for text in ["node-1", "n:9", "[::1]:9", "srv:x", "lan"] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_seed_source_is_rejected() {
        let error = |text: &str| text.parse::<SeedSource>().unwrap_err();
        assert!(matches!(error(""), ParseSeedError::Empty(_)));
        assert!(matches!(error("dns:"), ParseSeedError::Empty(_)));
        assert!(matches!(error(":7081"), ParseSeedError::Empty(_)));
        assert!(matches!(error("node-1:"), ParseSeedError::Port(_)));
        assert!(matches!(error("node-1:http"), ParseSeedError::Port(_)));
        assert!(matches!(error("node-1:0"), ParseSeedError::Port(_)));
    }
}
