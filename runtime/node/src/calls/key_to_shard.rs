//! From a key to its shard, by the workload's shard function if it has one.

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key;

use crate::guests::Guests;
use crate::view::{View, Workload};

/// Why a key has no shard; for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoShard {
    /// The shard function cannot be had here now.
    #[error("{0}")]
    NotLoaded(String),
    /// It gives none.
    #[error("{0}")]
    NotGiven(String),
}

/// The shard of a key.
///
/// # Errors
/// The shard function gives none.
pub async fn shard_of(
    guests: &Guests,
    view: &View,
    workload: &Workload,
    key: &str,
) -> Result<ShardId, NoShard> {
    let Some(component) = &workload.spec.shard_function else {
        return Ok(key::shard_of_str(key, view.shard_count()));
    };
    // Boxed, since every call would carry the room for what the first one loads.
    let function = Box::pin(guests.shard_function(component)).await;
    let function = function.map_err(|error| NoShard::NotLoaded(error.to_string()))?;
    let shard = function.shard_of(key, view.shard_count());
    shard.map(ShardId).map_err(|error| NoShard::NotGiven(error.to_string()))
}
