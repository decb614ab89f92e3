//! The weigher, which computes the weight of each shard.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Deployer, Reader};
use shardloom_protocol::digest::Digest;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Entry;
use crate::restore::Done;
use crate::string_enum::impl_enum_schema;

const PATH: &str = "/v1/admin/weigher";

/// Returns the configured weigher.
pub const SHOW: Endpoint<(), (), Weigher> =
    Endpoint::new(Verb::Get, PATH, Reader, Cluster, "Get the weigher and the result of its last run");
/// Sets the weigher and runs it.
pub const SET: Endpoint<(), Choice, Run> = Endpoint::new(
    Verb::Post,
    PATH,
    Deployer,
    Cluster,
    "Set and run the weigher, given as a `component` digest or a `built_in` name",
);
/// Unsets the weigher.
pub const UNSET: Endpoint<(), (), Done> =
    Endpoint::new(Verb::Delete, PATH, Deployer, Cluster, "Unset the weigher and its weights");
/// Runs the weigher.
pub const RUN: Endpoint<RunQuery, Choice, Run> = Endpoint::new(
    Verb::Post,
    "/v1/admin/weigher/run",
    Deployer,
    Cluster,
    "Run the weigher now; a dry run changes nothing and can test a different weigher",
);

/// A weigher that needs no component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BuiltInWeigher {
    /// Every shard has the same weight.
    Uniform,
    /// A shard's weight follows its load.
    ByLoad,
}

impl_enum_schema!(BuiltInWeigher, BuiltInWeigher::ALL.map(BuiltInWeigher::name));

/// The name does not match any built-in weigher.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a built-in weigher; use uniform or by-load")]
pub struct ParseWeigherError(String);

impl BuiltInWeigher {
    /// All built-in weighers.
    pub const ALL: [BuiltInWeigher; 2] = [BuiltInWeigher::Uniform, BuiltInWeigher::ByLoad];

    pub fn name(self) -> &'static str {
        match self {
            BuiltInWeigher::Uniform => "uniform",
            BuiltInWeigher::ByLoad => "by-load",
        }
    }
}

impl fmt::Display for BuiltInWeigher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for BuiltInWeigher {
    type Err = ParseWeigherError;

    fn from_str(text: &str) -> Result<BuiltInWeigher, ParseWeigherError> {
        let matching_weigher = BuiltInWeigher::ALL.into_iter().find(|weigher| weigher.name() == text);
        matching_weigher.ok_or_else(|| ParseWeigherError(text.to_owned()))
    }
}

/// The weigher to use: an uploaded component or a built-in weigher.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Choice {
    /// The SHA-256 digest of an uploaded component.
    #[schemars(with = "Option<String>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub component: Option<Digest>,
    /// A built-in weigher, as an alternative to `component`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub built_in: Option<BuiltInWeigher>,
    /// Values that a `shard-weigher-v2` component receives, up to 16 KiB in total.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, String>,
}

/// Options for running a weigher.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RunQuery {
    /// Compute the weights without applying them.
    pub dry: bool,
}

/// The configured weigher.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Weigher {
    /// The component digest, for a custom weigher.
    pub component: Option<String>,
    /// The name, for a built-in weigher.
    pub built_in: Option<String>,
    /// The weigher's configuration. Omitted if empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, String>,
    /// Whether the weigher has produced weights.
    pub weights_set: bool,
    /// A summary of the latest weights.
    pub weights: Option<Weights>,
    /// The time at which the latest weights were produced.
    pub last_run: Option<Entry>,
    /// The error from the last run, if it failed.
    pub alarm: Option<String>,
}

/// A summary of shard weights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Weights {
    /// The lowest shard weight.
    pub min: u32,
    /// The highest shard weight.
    pub max: u32,
    /// The sum of all shard weights.
    pub sum: u64,
}

/// The result of running a weigher.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "WeigherRun")]
pub struct Run {
    /// The component digest, for a custom weigher.
    pub component: Option<String>,
    /// The name, for a built-in weigher.
    pub built_in: Option<String>,
    /// Whether this was a dry run. Omitted when setting the weigher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry: Option<bool>,
    /// A summary of the computed weights.
    pub weights: Weights,
    /// The detailed results of a dry run.
    #[serde(flatten)]
    pub found: Option<Found>,
}

/// The detailed results of a dry run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Found {
    /// The weight of each shard, in order.
    #[serde(default)]
    pub weight_of_shards: Vec<u32>,
    /// The shards whose weight would change.
    pub changes: Vec<WeightChange>,
    /// Each node's current and projected weight, assuming that no shards move.
    pub nodes: Vec<NodeWeight>,
}

/// A shard whose weight would change, with the weigher's input for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WeightChange {
    /// The shard number.
    pub shard: u32,
    /// The shard's owner.
    pub owner: Option<String>,
    /// The current weight.
    pub weight: u32,
    /// The projected weight.
    pub would_be: u32,
    /// Calls per second.
    pub calls_per_second: f64,
    /// The CPU time of handlers, in milliseconds per second.
    pub busy_ms_per_second: f64,
    /// The size of the shard's state, in bytes.
    pub state_bytes: u64,
    /// The number of queued calls.
    pub queue_depth: u32,
}

/// The total weight of the shards that a node owns.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeWeight {
    /// The node ID.
    pub node: String,
    /// The current weight.
    pub weight: u64,
    /// The projected weight.
    pub would_be: u64,
}
