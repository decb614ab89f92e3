//! Client construction and settings.

use std::time::Duration;

use hyper_util::client::legacy::connect::Connect;
use shardloom_sharding::ids::{NodeId, ParseIdError};

use crate::address::{Address, AddressError};
use crate::client::{Client, Settings};
use crate::cluster_pin::ClusterPin;
use crate::map_fetcher::MapFetcher;
use crate::pool::Pool;
use crate::routing::{MapRefresher, SharedRouting};

/// Default deadline of a call. It equals the node's default.
const DEADLINE: Duration = Duration::from_secs(10);
/// Default attempts per call: enough to try a few nodes and outlast an election, without adding much load.
const ATTEMPTS_MAX: u32 = 8;
/// Default timeout of an attempt that can be retried on another node. It is longer than a failover.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);

/// A builder for a [`Client`].
#[derive(Debug)]
pub struct Builder {
    nodes: Vec<String>,
    named_nodes: Vec<(String, String)>,
    cluster: Option<String>,
    token: Option<String>,
    allows_plain_http: bool,
    pool: Option<Pool>,
    deadline: Duration,
    attempts_max: u32,
    attempt_time_max: Duration,
}

/// The error returned when a client cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A node address is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A node ID or the cluster ID is invalid.
    #[error(transparent)]
    Node(#[from] ParseIdError),
    /// No node was given.
    #[error("at least one node URL is required")]
    NoNodes,
    /// The connector does not support the scheme of this address.
    #[error("{0} requires `Builder::connector`: the default connector supports only http")]
    Scheme(Address),
    /// The token would be sent to this address unencrypted.
    #[error("the token could be intercepted on its way to {0}: use https, or `Builder::plain_http`")]
    PlainHttp(Address),
    /// The token contains invalid characters.
    #[error("the token contains invalid characters")]
    Token,
}

impl Client {
    /// Creates a client with default settings for the cluster that `nodes` belong to.
    ///
    /// # Errors
    /// Fails if `nodes` is empty or contains an invalid address.
    pub fn open<T: Into<String>>(nodes: impl IntoIterator<Item = T>) -> Result<Client, BuildError> {
        nodes.into_iter().fold(Client::builder(), |builder, node| builder.node(node)).build()
    }

    /// Returns a builder for a client with custom settings.
    pub fn builder() -> Builder {
        Builder::new()
    }
}

impl Builder {
    fn new() -> Builder {
        Builder {
            nodes: Vec::new(),
            named_nodes: Vec::new(),
            cluster: None,
            token: None,
            allows_plain_http: false,
            pool: None,
            deadline: DEADLINE,
            attempts_max: ATTEMPTS_MAX,
            attempt_time_max: ATTEMPT_TIME_MAX,
        }
    }

    /// Adds a node, as `http://HOST:PORT`. One is enough, but with several the client survives a node
    /// failure.
    #[must_use]
    pub fn node(mut self, address: impl Into<String>) -> Builder {
        self.nodes.push(address.into());
        self
    }

    /// Adds a node with a known ID (see `shardloom nodes`). Calls for its shards then go directly to this
    /// address, even if the cluster advertises another one. No token is required.
    #[must_use]
    pub fn named_node(mut self, id: impl Into<String>, address: impl Into<String>) -> Builder {
        self.named_nodes.push((id.into(), address.into()));
        self
    }

    /// Sets the cluster's ID, as `shardloom status` shows it. No other cluster then runs a call. By default,
    /// the client takes the ID from the first reply, and switches if most of its nodes report another one.
    #[must_use]
    pub fn cluster(mut self, id: impl Into<String>) -> Builder {
        self.cluster = Some(id.into());
        self
    }

    /// Allows sending the token to another machine over `http`. Use this only on a trusted network.
    #[must_use]
    pub fn plain_http(mut self) -> Builder {
        self.allows_plain_http = true;
        self
    }

    /// Sets the admin token, which lets the client fetch the shard map and call owners directly from the
    /// first call. The token is sent only to the configured nodes, and calls never include it.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Builder {
        self.token = Some(token.into());
        self
    }

    /// Sets the default deadline of a call, across all attempts.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Builder {
        self.deadline = deadline;
        self
    }

    /// Sets the maximum number of attempts per call.
    #[must_use]
    pub fn attempts(mut self, attempts_max: u32) -> Builder {
        self.attempts_max = attempts_max.max(1);
        self
    }

    /// Sets how long to wait for a node that may have hung before trying another one (default: 3 s). Applies
    /// to calls that have an idempotency key and time left. Raise it for workloads that take longer.
    #[must_use]
    pub fn attempt_time(mut self, attempt_time_max: Duration) -> Builder {
        self.attempt_time_max = attempt_time_max;
        self
    }

    /// Sets a custom connector, such as a TLS connector for `https`.
    #[must_use]
    pub fn connector<C: Connect + Clone + Send + Sync + 'static>(mut self, connector: C) -> Builder {
        self.pool = Some(Pool::with_connector(connector));
        self
    }

    /// Builds the client. No request is sent yet.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn build(self) -> Result<Client, BuildError> {
        let mut nodes = self.nodes.iter().map(|text| text.parse()).collect::<Result<Vec<Address>, _>>()?;
        let routing = SharedRouting::default();
        routing.lock().pin = ClusterPin::new(self.cluster.as_deref().map(str::parse).transpose()?);
        for (id, address) in &self.named_nodes {
            let (id, address): (NodeId, Address) = (id.parse()?, address.parse()?);
            routing.lock().owners.pin_address(id, address.clone());
            nodes.push(address);
        }
        if nodes.is_empty() {
            return Err(BuildError::NoNodes);
        }
        if let (None, Some(tls_node)) = (&self.pool, nodes.iter().find(|node| !node.is_plain())) {
            return Err(BuildError::Scheme(tls_node.clone()));
        }
        let pool = self.pool.unwrap_or_else(Pool::plain);
        let map_refresher = match &self.token {
            Some(token) => {
                let fetcher = MapFetcher::new(pool.clone(), nodes.clone(), token).ok_or(BuildError::Token)?;
                let exposed = nodes.iter().find(|node| node.is_plain() && !node.is_loopback());
                if let Some(node) = exposed.filter(|_| !self.allows_plain_http) {
                    return Err(BuildError::PlainHttp(node.clone()));
                }
                Some(MapRefresher::new(fetcher, routing.clone()))
            }
            None => None,
        };
        let Builder { deadline, attempts_max, attempt_time_max, .. } = self;
        let settings = Settings { nodes, deadline, attempts_max, attempt_time_max };
        Ok(Client::new(settings, pool, routing, map_refresher))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_settings() {
        let build_error = |builder: Builder| builder.build().unwrap_err();
        assert_eq!(build_error(Builder::new()), BuildError::NoNodes);
        assert!(matches!(build_error(Builder::new().node("a b")), BuildError::Address(_)));
        assert!(matches!(build_error(Builder::new().named_node("1", "a:1")), BuildError::Node(_)));
        assert!(matches!(build_error(Builder::new().node("https://a:1")), BuildError::Scheme(_)));
        assert_eq!(build_error(Builder::new().node("a:1").token("line\nfeed")), BuildError::Token);
        assert!(matches!(build_error(Builder::new().node("a:1").cluster("production")), BuildError::Node(_)));
    }

    #[test]
    fn token_needs_https_or_loopback() {
        let builder = |node| Builder::new().node("localhost:1").node(node).token("secret");
        assert!(matches!(builder("a:1").build(), Err(BuildError::PlainHttp(_))));
        assert!(builder("a:1").plain_http().build().is_ok() && builder("[::1]:1").build().is_ok());
    }
}
