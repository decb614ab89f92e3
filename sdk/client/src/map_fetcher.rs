//! Fetches the full shard map from the admin API.

use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::Full;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};
use shardloom_sharding::map::SHARD_COUNT_MAX;
use shardloom_sharding::pools::DEFAULT_POOL;

use crate::address::Address;
use crate::owners::{Owner, OwnerCache};
use crate::pool::{Pool, TransportError};

/// Timeout of one list request.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Fetches the shard map from the configured nodes.
#[derive(Debug, Clone)]
pub(crate) struct MapFetcher {
    pool: Pool,
    nodes: Vec<Address>,
    authorization: HeaderValue,
}

/// The error returned when the shard map cannot be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// The client has no token.
    #[error("reading the shard map requires the admin token")]
    NoToken,
    /// No node returned the map.
    #[error("cannot fetch the shard map from any node: {tried}")]
    NoAnswer {
        /// Each node that was tried, with its error.
        tried: String,
    },
}

#[derive(Deserialize)]
struct NodeRow {
    id: NodeId,
    http: String,
}

#[derive(Deserialize)]
struct ShardRow {
    shard: ShardId,
    owner: Option<NodeId>,
    epoch: Epoch,
}

#[derive(Deserialize)]
struct PoolRow {
    name: String,
    /// The first and the last shard of each range.
    ranges: Vec<[u32; 2]>,
}

/// One node's view of the shard map.
pub(crate) struct MapSnapshot {
    source: Address,
    nodes: Vec<NodeRow>,
    shards: Vec<ShardRow>,
    pools: Vec<PoolRow>,
}

impl MapFetcher {
    /// Returns `None` if the token is not a valid header value.
    pub(crate) fn new(pool: Pool, nodes: Vec<Address>, token: &str) -> Option<MapFetcher> {
        let mut authorization = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
        authorization.set_sensitive(true);
        Some(MapFetcher { pool, nodes, authorization })
    }

    /// Fetches the map from the first node that returns it.
    ///
    /// # Cancel safety
    /// This method is cancel safe: it only reads.
    pub(crate) async fn fetch(&self) -> Result<MapSnapshot, MapError> {
        let mut tried = Vec::new();
        for address in &self.nodes {
            // Owners are useful without the pools, which a node of 0.2.0 does not list.
            let pools = async {
                Ok::<_, String>(self.list::<PoolRow>(address, "/v1/pools").await.unwrap_or_default())
            };
            match tokio::try_join!(self.list(address, "/v1/nodes"), self.list(address, "/v1/shards"), pools) {
                Ok((nodes, shards, pools)) => {
                    return Ok(MapSnapshot { source: address.clone(), nodes, shards, pools });
                }
                Err(message) => tried.push(format!("{address}: {message}")),
            }
        }
        Err(MapError::NoAnswer { tried: tried.join("; ") })
    }

    async fn list<T: DeserializeOwned>(
        &self,
        address: &Address,
        path: &'static str,
    ) -> Result<Vec<T>, String> {
        let mut request = Request::new(Full::<Bytes>::default());
        *request.uri_mut() = address.url(PathAndQuery::from_static(path));
        request.headers_mut().insert(AUTHORIZATION, self.authorization.clone());
        let response =
            self.pool.exchange(request, LIST_TIMEOUT).await.map_err(
                |transport_error| match transport_error {
                    TransportError::NotSent(message) | TransportError::Lost(message) => message,
                },
            )?;
        if response.status() != StatusCode::OK {
            return Err(format!("{path} returned status {}", response.status()));
        }
        serde_json::from_slice(response.body())
            .map_err(|error| format!("{path} returned an invalid list: {error}"))
    }
}

impl MapSnapshot {
    /// Merges the snapshot into `owners`, keeping entries that are newer.
    pub(crate) fn merge_into(self, owners: &mut OwnerCache) {
        // The default layout uses only the shards that the cluster was created with.
        if let Some(pool) = self.pools.iter().find(|pool| pool.name == DEFAULT_POOL)
            && let Some(&[0, last]) = pool.ranges.first()
            && last < SHARD_COUNT_MAX
        {
            owners.record_default_shard_count(last + 1);
        }
        owners.retain_members(&self.nodes.iter().map(|row| row.id).collect());
        for NodeRow { id, http } in self.nodes {
            if let Some(address) = self.source.peer_address(&http) {
                owners.record_address(id, address);
            }
        }
        for ShardRow { shard, owner, epoch } in self.shards {
            if let Some(node) = owner {
                owners.record_owner(shard, Owner { node, epoch });
            }
        }
    }
}
