//! Configuration errors, worded so that the operator knows what to change.

use std::net::SocketAddr;

/// The reason that a configuration is invalid.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ConfigError {
    /// More than one of the start modes was given.
    #[error("use only one of --find, --bootstrap and --join")]
    ConflictingStartModes,
    #[error("--join needs at least one host:port")]
    NoJoinAddress,
    #[error("--find needs at least one seed: HOST[:PORT], dns:NAME[:PORT], srv:NAME or lan")]
    NoSeeds,
    /// A seed address that cannot be parsed.
    #[error("{0}")]
    InvalidSeed(String),
    /// An address that is not of the form `host:port`.
    #[error("invalid {field} address {address:?}: expected host:port")]
    BadAddress { field: &'static str, address: String },
    #[error("{field} must be between {min} and {max}, not {value}")]
    OutOfRange { field: &'static str, value: u64, min: u64, max: u64 },
    /// A node name that is invalid, or could be mistaken for a node ID.
    #[error(
        "invalid node name {0:?}: use up to 64 letters, digits, `-`, `_` and `.`. Names of 16 hexadecimal \
         digits are reserved for node IDs"
    )]
    Name(String),
    #[error("--http-cert and --http-key must be used together")]
    IncompleteHttps,
    /// Plain HTTP on a non-loopback address, without `--insecure-http`.
    #[error(
        "HTTP on {0} would be unencrypted: set --http-cert and --http-key, or allow it with --insecure-http"
    )]
    PlainHttp(SocketAddr),
    /// A wildcard listen address without an advertised address.
    #[error(
        "{listen} is a wildcard address: set --advertise-{name} to an address that other machines can reach"
    )]
    WildcardNotAdvertised {
        listen: SocketAddr,
        /// `http`, `peer` or `gossip`.
        name: &'static str,
    },
    #[error("invalid --traces URL {0:?}: expected an OTLP/HTTP collector, such as http://HOST:4318")]
    Collector(String),
    #[error(
        "invalid --origin {0:?}: expected an origin without a path, such as https://shop.example, or * to \
         allow all origins"
    )]
    Origin(String),
    #[error("invalid --admin-url {0:?}: expected a URL without a path, such as https://admin.example")]
    AdminUrl(String),
    #[error("traces.share must be between 0 and 1, not {0}")]
    TraceShare(String),
    /// Intervals that contradict each other.
    #[error("{0}")]
    Timing(&'static str),
}

/// Checks that `value` is within `min..=max`.
pub(crate) fn check_range(field: &'static str, value: u64, min: u64, max: u64) -> Result<(), ConfigError> {
    if (min..=max).contains(&value) {
        Ok(())
    } else {
        Err(ConfigError::OutOfRange { field, value, min, max })
    }
}

/// Checks that `address` has the form `host:port`.
pub(crate) fn check_host_port(field: &'static str, address: &str) -> Result<(), ConfigError> {
    let is_valid = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0));
    if is_valid { Ok(()) } else { Err(ConfigError::BadAddress { field, address: address.to_owned() }) }
}
