//! Workload secrets: configuration values that are never displayed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Deployer;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Since;

const PATH: &str = "/v1/workloads/{name}/secrets";

/// Lists a workload's secrets.
pub const LIST: Endpoint<(), (), Vec<Secret>> =
    Endpoint::new(Verb::Get, PATH, Deployer, Workload, "List a workload's secrets, without their values");
/// Sets and removes secrets.
pub const CHANGE: Endpoint<(), SecretsChange, ChangedSecrets> =
    Endpoint::new(Verb::Post, PATH, Deployer, Workload, "Set and remove a workload's secrets atomically");

/// A workload secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Secret {
    /// The secret name, which the component uses as a configuration key.
    pub name: String,
    /// The time at which the secret was set.
    #[serde(flatten)]
    pub since: Since,
    /// Whether the secret has no value yet. The workload's calls fail until it is set or removed.
    pub missing: bool,
}

/// A request to set and remove secrets.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Change")]
pub struct SecretsChange {
    /// The secrets to set, as a map from name to value.
    pub set: BTreeMap<String, String>,
    /// The names of the secrets to remove.
    pub remove: BTreeSet<String>,
    /// The names of secrets that the workload needs. Each one that does not exist is added as missing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub require: BTreeSet<String>,
}

/// Omits the values, so that they cannot end up in a log.
impl fmt::Debug for SecretsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretsChange")
            .field("set", &self.set.keys())
            .field("remove", &self.remove)
            .field("require", &self.require)
            .finish()
    }
}

/// The result of changing secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChangedSecrets {
    /// The names of the secrets that were set.
    pub set: Vec<String>,
    /// The names of the secrets that were removed.
    pub removed: Vec<String>,
}
