//! The state of the weigher, which is the component that computes shard weights.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

/// The values that an operator passes to the weigher.
pub type WeigherConfig = BTreeMap<String, String>;

/// The configured weigher and its health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeigherState {
    /// The digest of the weigher's component.
    pub component: Digest,
    /// The index of the entry with its latest weights, or 0 before the first.
    pub weights_since: u64,
    /// The error of its last run, if that run failed.
    pub alarm: Option<String>,
}
