//! Cluster-wide settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};

/// Lists the settings.
pub const SHOW: Endpoint<(), (), Vec<Setting>> =
    Endpoint::new(Verb::Get, "/v1/admin/settings", Reader, Cluster, "List cluster settings");
/// Changes settings atomically.
pub const SET: Endpoint<(), BTreeMap<String, Value>, Vec<Setting>> = Endpoint::new(
    Verb::Put,
    "/v1/admin/settings",
    Admin,
    Cluster,
    "Change cluster settings, given as a JSON object of names and values",
);

/// A setting's value, as a number or a string.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Value {
    /// A number in the setting's unit.
    Number(u64),
    /// A string that can include a unit, such as `32MiB/s` or `10m`.
    Text(String),
}

/// A cluster setting.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Setting {
    /// The setting name.
    pub name: String,
    /// The current value, in the setting's unit.
    pub value: u64,
    /// The current value in human-readable form.
    pub text: String,
    /// The default value.
    pub default: u64,
    /// The default value in human-readable form.
    pub default_text: String,
    /// The unit of the numeric values.
    pub unit: String,
    /// The minimum value.
    pub least: u64,
    /// The maximum value.
    pub most: u64,
    /// A description of the setting.
    pub about: String,
}
