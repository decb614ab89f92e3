//! Maps a key to its shard, using the workload's shard function if it has one.

use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key;

use crate::guests::GuestRuntime;
use crate::view::{View, Workload};

/// The reason that a key could not be mapped to a shard, as a human-readable message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardLookupError {
    /// The shard function could not be loaded on this node.
    #[error("{0}")]
    NotLoaded(String),
    /// The shard function did not return a shard.
    #[error("{0}")]
    FunctionFailed(String),
}

/// Returns the shard of a key.
pub async fn shard_of(
    guests: &GuestRuntime,
    view: &View,
    workload: &Workload,
    key: &str,
) -> Result<ShardId, ShardLookupError> {
    let Some(component) = &workload.spec.shard_function else {
        return Ok(key::shard_of_str(key, view.shard_count()));
    };
    // Boxed to keep the future of every call small. Only the first call loads the function.
    let function = Box::pin(guests.shard_function(component)).await;
    let function = function.map_err(|error| ShardLookupError::NotLoaded(error.to_string()))?;
    let shard = function.shard_of(key, view.shard_count());
    shard.map(ShardId).map_err(|error| ShardLookupError::FunctionFailed(error.to_string()))
}
