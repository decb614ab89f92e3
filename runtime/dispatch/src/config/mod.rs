//! Node configuration. The file, the environment and the flags all populate one [`NodeConfig`].
//!
//! Flags override the environment, which overrides the file, which overrides the defaults here. The CLI does
//! the merging. A configuration that passed [`NodeConfig::validate`] is complete, and is not checked again.

pub mod error;
pub mod limits;
pub mod machine;
pub mod node_name;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shardloom_discovery::SeedSource;

pub use self::error::ConfigError;
use self::error::{check_host_port, check_range};
pub use self::limits::{Limits, Timings};
pub use crate::log::LogFormat;

/// The default HTTP port.
pub const HTTP_PORT: u16 = 7080;
/// The default peer port (QUIC over UDP).
pub const PEER_PORT: u16 = 7081;
/// The default gossip port (UDP).
pub const GOSSIP_PORT: u16 = 7082;

/// The maximum number of shards in a cluster. Maps intern shard numbers as 16-bit integers.
pub const SHARDS_MAX: u32 = 65_536;
/// The maximum number of replicas per shard. A larger quorum costs latency and adds little safety.
pub const REPLICAS_MAX: u32 = shardloom_sharding::map::REPLICAS_MAX as u32;

/// The maximum number of nodes that can bootstrap a cluster together, because all of them must fit into one
/// message. Larger clusters add nodes afterwards.
pub const EXPECT_MAX: u32 = 50;

/// The complete configuration of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The data directory. Holds the node's identity, its logs and its components.
    pub data: PathBuf,
    /// The node's display name. Defaults to the hostname.
    #[serde(default)]
    pub name: Option<String>,
    /// The addresses to listen on.
    #[serde(default)]
    pub listen: Listen,
    /// The addresses to advertise, if they differ from the listen addresses.
    #[serde(default)]
    pub advertise: Advertise,
    /// Creates a new cluster on first start. Ignored once the data directory belongs to one.
    #[serde(default)]
    pub bootstrap: Option<Bootstrap>,
    /// Joins a cluster on first start. Ignored once the data directory belongs to one.
    #[serde(default)]
    pub join: Option<Join>,
    /// Discovers nodes with the same secret, and forms a cluster with them or joins theirs.
    #[serde(default)]
    pub find: Option<DiscoveryConfig>,
    /// The node's zone, capacity and labels.
    #[serde(default)]
    pub placement: Placement,
    #[serde(default)]
    pub http: HttpConfig,
    #[serde(default)]
    pub traces: TraceConfig,
    #[serde(default)]
    pub log_format: LogFormat,
    /// Limits on the sizes and counts that the node holds at once.
    #[serde(default)]
    pub limits: Limits,
    /// Deadlines, leases and intervals.
    #[serde(default)]
    pub timings: Timings,
}

/// Addresses that the node binds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Listen {
    /// TCP: calls, administration, health, metrics.
    pub http: SocketAddr,
    /// TCP: the dashboard and its API. Workloads are not served here. Defaults to the IP address of `http`
    /// with the port of `peer`.
    pub admin: Option<SocketAddr>,
    /// UDP: QUIC between nodes, mutual TLS.
    pub peer: SocketAddr,
    /// UDP: gossip, unauthenticated, hints only.
    pub gossip: SocketAddr,
    /// PEM file with the certificate chain for HTTPS. Requires `http_key`.
    pub http_cert: Option<PathBuf>,
    /// PEM file of the private key for HTTPS.
    pub http_key: Option<PathBuf>,
    /// Allows plain HTTP on an address that is not loopback.
    pub insecure_http: bool,
}

impl Default for Listen {
    fn default() -> Self {
        Self {
            http: SocketAddr::from(([127, 0, 0, 1], HTTP_PORT)),
            admin: None,
            peer: SocketAddr::from(([127, 0, 0, 1], PEER_PORT)),
            gossip: SocketAddr::from(([127, 0, 0, 1], GOSSIP_PORT)),
            http_cert: None,
            http_key: None,
            insecure_http: false,
        }
    }
}

impl Listen {
    /// Returns the dashboard's address.
    pub fn admin(&self) -> SocketAddr {
        // Any other port might be the HTTP port of a second node on this machine.
        self.admin.unwrap_or_else(|| SocketAddr::new(self.http.ip(), self.peer.port()))
    }

    /// Replaces the wildcard `[::]` with `0.0.0.0`, for kernels without IPv6, which reject the former.
    pub fn fall_back_to_ipv4(&mut self) {
        for address in [&mut self.http, &mut self.peer, &mut self.gossip].into_iter().chain(&mut self.admin) {
            if address.ip() == Ipv6Addr::UNSPECIFIED {
                address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
        }
    }

    /// Returns the certificate and key files, if HTTPS is configured.
    pub fn https(&self) -> Option<(&Path, &Path)> {
        self.http_cert.as_deref().zip(self.http_key.as_deref())
    }
}

/// The addresses (`host:port`, hostnames allowed) that others should dial. Each defaults to the listen
/// address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Advertise {
    /// For clients and for `http` in the node list.
    pub http: Option<String>,
    /// For the other nodes' QUIC connections.
    pub peer: Option<String>,
    /// For the other nodes' gossip.
    pub gossip: Option<String>,
}

/// The initial parameters of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Bootstrap {
    /// The number of shards, which is fixed for the life of the cluster.
    pub shards: u32,
    /// The number of nodes that store each shard's log.
    pub replicas: u32,
    /// Whether nodes with a valid token become members automatically.
    pub join_policy: JoinPolicy,
    /// Set by `shardloom dev`, so that running clients follow it when it restarts as a new cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disposable: bool,
}

impl Default for Bootstrap {
    fn default() -> Self {
        Self { shards: 1024, replicas: 3, join_policy: JoinPolicy::Auto, disposable: false }
    }
}

/// The policy for admitting a joining node as a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinPolicy {
    /// The leader admits it immediately.
    #[default]
    Auto,
    /// An operator admits it with `shardloom node add`.
    Manual,
}

impl From<JoinPolicy> for shardloom_control::JoinPolicy {
    fn from(policy: JoinPolicy) -> shardloom_control::JoinPolicy {
        match policy {
            JoinPolicy::Auto => shardloom_control::JoinPolicy::Auto,
            JoinPolicy::Manual => shardloom_control::JoinPolicy::Manual,
        }
    }
}

/// Settings for joining an existing cluster on first start.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// Peer addresses (`host:port`) of members; all records of a DNS name are tried.
    pub addresses: Vec<String>,
    /// The single-use token from `shardloom token create`. Empty if none was given, because a restart needs
    /// no token.
    #[serde(default)]
    pub token: String,
}

impl std::fmt::Debug for Join {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The token is a secret: configurations are logged at start.
        f.debug_struct("Join").field("addresses", &self.addresses).field("token", &"(hidden)").finish()
    }
}

/// Settings for discovering nodes that share a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiscoveryConfig {
    /// The seed addresses: `HOST[:PORT]`, `dns:NAME[:PORT]`, `srv:NAME` or `lan`.
    pub places: Vec<String>,
    /// The file with the secret, which is the same on every machine.
    pub secret_file: PathBuf,
    /// The number of nodes required to form a cluster. It must be more than half of all nodes that start
    /// without one.
    pub expect: u32,
    /// The parameters of the cluster that they form.
    #[serde(default)]
    pub cluster: Bootstrap,
}

/// The node's attributes for shard placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Placement {
    /// The failure zone. A shard's replicas go to different zones if there are several.
    pub zone: String,
    /// The node's capacity relative to the others.
    pub capacity: u32,
    /// Free-form labels, which pools and workloads can require.
    pub labels: BTreeMap<String, String>,
}

impl Default for Placement {
    fn default() -> Self {
        Self { zone: String::new(), capacity: 100, labels: BTreeMap::new() }
    }
}

/// Settings for client connections and trusted proxies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpConfig {
    /// The networks of proxies whose `x-forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The origins (`https://shop.example`) whose pages may call workloads and read the API description, or
    /// `*` for all.
    pub origins: Vec<String>,
    /// The dashboard's public URL, if it is behind a proxy or has its own hostname: `https://admin.example`.
    pub admin_url: Option<String>,
    /// Whether to log every request to the client address.
    pub access_log: bool,
    /// Whether grants may let components reach this machine's loopback addresses, except for the cluster's
    /// own ports. Intended for development.
    pub loopback_grants: bool,
    /// Whether a new workload is open unless its deploy sets `callers`. Only `shardloom dev` sets this.
    #[serde(skip)]
    pub open_by_default: bool,
}

impl HttpConfig {
    fn validate(&self) -> Result<(), ConfigError> {
        let is_origin = |text: &str| {
            let rest = text.strip_prefix("https://").or(text.strip_prefix("http://"));
            rest.is_some_and(|host| !host.is_empty() && !host.contains(['/', ' ']))
        };
        if let Some(origin) = self.origins.iter().find(|origin| *origin != "*" && !is_origin(origin)) {
            return Err(ConfigError::Origin(origin.clone()));
        }
        match &self.admin_url {
            Some(url) if !is_origin(url.trim_end_matches('/')) => Err(ConfigError::AdminUrl(url.clone())),
            _ => Ok(()),
        }
    }
}

/// Trace sampling and export settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TraceConfig {
    /// An OTLP/HTTP collector: `http://HOST:4318`.
    pub collector: Option<String>,
    /// The fraction of calls, from 0 to 1, that are traced even though their callers did not request it.
    pub share: f64,
}

impl NodeConfig {
    /// Creates a default configuration for a data directory.
    pub fn new(data: impl Into<PathBuf>) -> Self {
        Self {
            data: data.into(),
            name: None,
            listen: Listen::default(),
            advertise: Advertise::default(),
            bootstrap: None,
            join: None,
            find: None,
            placement: Placement::default(),
            http: HttpConfig::default(),
            traces: TraceConfig::default(),
            log_format: LogFormat::default(),
            limits: Limits::default(),
            timings: Timings::default(),
        }
    }

    /// Returns the `host:port` that is advertised to clients.
    pub fn http_address(&self) -> String {
        self.advertise.http.clone().unwrap_or_else(|| self.listen.http.to_string())
    }

    /// Returns the `host:port` that other nodes dial.
    pub fn peer_address(&self) -> String {
        self.advertise.peer.clone().unwrap_or_else(|| self.listen.peer.to_string())
    }

    /// Returns the `host:port` that other nodes gossip with.
    pub fn gossip_address(&self) -> String {
        self.advertise.gossip.clone().unwrap_or_else(|| self.listen.gossip.to_string())
    }

    /// Checks everything that can be checked without disk or network access, and returns the first error.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let start_modes = [self.bootstrap.is_some(), self.join.is_some(), self.find.is_some()];
        if start_modes.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err(ConfigError::ConflictingStartModes);
        }
        if let Some(find) = &self.find {
            check_range("expect", find.expect.into(), 1, EXPECT_MAX.into())?;
            check_seeds(&find.places)?;
        }
        if let Some(bootstrap) = self.bootstrap.as_ref().or(self.find.as_ref().map(|find| &find.cluster)) {
            check_range("shards", bootstrap.shards.into(), 1, SHARDS_MAX.into())?;
            check_range("replicas", bootstrap.replicas.into(), 1, REPLICAS_MAX.into())?;
        }
        if let Some(join) = &self.join {
            if join.addresses.is_empty() {
                return Err(ConfigError::NoJoinAddress);
            }
            join.addresses.iter().try_for_each(|address| check_host_port("join", address))?;
        }
        self.name.as_deref().map_or(Ok(()), node_name::check)?;
        check_range("capacity", self.placement.capacity.into(), 1, 1_000_000)?;
        self.validate_addresses()?;
        let collector = self.traces.collector.as_deref().unwrap_or("http://");
        if !["http://", "https://"].iter().any(|scheme| collector.starts_with(scheme)) {
            return Err(ConfigError::Collector(collector.to_owned()));
        }
        if !(0.0..=1.0).contains(&self.traces.share) {
            return Err(ConfigError::TraceShare(self.traces.share.to_string()));
        }
        self.http.validate()?;
        self.limits.validate()?;
        self.timings.validate()
    }

    fn validate_addresses(&self) -> Result<(), ConfigError> {
        let listen = &self.listen;
        if listen.http_cert.is_some() != listen.http_key.is_some() {
            return Err(ConfigError::IncompleteHttps);
        }
        let open = [listen.http, listen.admin()].into_iter().find(|address| !address.ip().is_loopback());
        if let Some(address) = open.filter(|_| listen.https().is_none() && !listen.insecure_http) {
            return Err(ConfigError::PlainHttp(address));
        }
        for (name, bound, advertised) in [
            ("http", listen.http, &self.advertise.http),
            ("peer", listen.peer, &self.advertise.peer),
            ("gossip", listen.gossip, &self.advertise.gossip),
        ] {
            match advertised {
                Some(address) => check_host_port(name, address)?,
                // With discovery, the node finds out at which address the others reach it.
                None if bound.ip().is_unspecified() && self.find.is_none() => {
                    return Err(ConfigError::WildcardNotAdvertised { listen: bound, name });
                }
                None => {}
            }
        }
        Ok(())
    }
}

fn check_seeds(seeds: &[String]) -> Result<(), ConfigError> {
    if seeds.is_empty() {
        return Err(ConfigError::NoSeeds);
    }
    let check = |seed: &String| seed.parse::<SeedSource>().map(drop);
    seeds.iter().try_for_each(check).map_err(|error| ConfigError::InvalidSeed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_falls_back_to_ipv4() {
        let parse_address = |text: &str| text.parse::<SocketAddr>().unwrap();
        let (http, admin, peer) =
            (parse_address("[::]:1"), Some(parse_address("[::]:2")), parse_address("[::1]:3"));
        let mut listen = Listen { http, admin, peer, ..Listen::default() };
        listen.fall_back_to_ipv4();
        assert_eq!(
            [listen.http, listen.admin(), listen.peer],
            [parse_address("0.0.0.0:1"), parse_address("0.0.0.0:2"), peer]
        );
    }

    #[test]
    fn defaults_are_valid() {
        assert_eq!(NodeConfig::new("data").validate(), Ok(()));
    }

    #[test]
    fn data_directory_alone_is_sufficient() {
        let config: NodeConfig = toml::from_str("data = 'd'").unwrap();
        assert_eq!(config, NodeConfig::new("d"));
    }

    #[test]
    fn config_round_trips_through_toml() {
        let mut config = NodeConfig::new("d");
        config.join = Some(Join { addresses: vec!["seed.example:7081".into()], token: "t".into() });
        config.placement.labels.insert("disk".into(), "nvme".into());
        let text = toml::to_string(&config).unwrap();
        assert_eq!(toml::from_str::<NodeConfig>(&text).unwrap(), config);
    }

    #[test]
    fn unknown_setting_is_rejected() {
        let error = toml::from_str::<NodeConfig>("data = 'd'\n[limits]\nbody_byte_max = 1").unwrap_err();
        assert!(error.to_string().contains("body_byte_max"), "{error}");
    }

    #[test]
    fn debug_output_hides_token() {
        let join = Join { addresses: vec![], token: "very-secret".into() };
        assert!(!format!("{join:?}").contains("very-secret"));
    }

    #[test]
    fn public_plain_http_requires_opt_in() {
        let mut config = NodeConfig::new("d");
        config.listen.http = "10.0.0.1:7080".parse().unwrap();
        assert!(matches!(config.validate(), Err(ConfigError::PlainHttp(_))));
        config.listen.insecure_http = true;
        assert_eq!(config.validate(), Ok(()));
        config.listen.insecure_http = false;
        config.listen.http_cert = Some("c.pem".into());
        assert_eq!(config.validate(), Err(ConfigError::IncompleteHttps));
        config.listen.http_key = Some("k.pem".into());
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn undialable_address_is_rejected() {
        let mut config = NodeConfig::new("d");
        config.listen.peer = "0.0.0.0:7081".parse().unwrap();
        assert!(matches!(config.validate(), Err(ConfigError::WildcardNotAdvertised { name: "peer", .. })));
        config.advertise.peer = Some("node-1.example:7081".into());
        assert_eq!(config.validate(), Ok(()));
        config.advertise.peer = Some("node-1.example".into());
        assert!(matches!(config.validate(), Err(ConfigError::BadAddress { .. })));
    }

    #[test]
    fn start_modes_are_exclusive() {
        let mut config = NodeConfig::new("d");
        config.bootstrap = Some(Bootstrap::default());
        config.join = Some(Join { addresses: vec!["a:1".into()], token: String::new() });
        assert_eq!(config.validate(), Err(ConfigError::ConflictingStartModes));
    }
}
