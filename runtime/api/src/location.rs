//! An object's location and recent calls.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::string_enum;

/// Returns a key's location and recent calls.
pub const LOCATION: Endpoint<PlaceQuery, (), ObjectPlace> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/object",
    Admin,
    Workload,
    "Get a key's shard, owner and recent calls",
);

/// The key to look up.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlaceQuery {
    /// The key.
    pub key: String,
    /// Return only calls recorded by this node.
    pub here: bool,
}

/// A key's location and recent calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ObjectPlace {
    /// The shard number.
    pub shard: u32,
    /// The shard's owner.
    pub owner: Option<String>,
    /// The key's recent calls, newest first. Nodes keep them in a memory buffer shared by all keys, and evict
    /// the oldest.
    pub calls: Vec<LastCall>,
    /// The error, if the calls could not be fetched from the owner.
    pub not_told: Option<String>,
}

string_enum! {
    /// The source of a call.
    CallCause {
        /// A client, or a component that sent an HTTP request.
        Client = "client",
        /// A timer.
        Timer = "timer",
        /// A message.
        Message = "message",
        /// An operator's change to the key's state.
        Change = "change",
    }
}

/// A recent call to the key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LastCall {
    /// The call's sequence number on its node.
    pub number: u64,
    /// The end time, in milliseconds since the Unix epoch.
    pub at_unix_ms: u64,
    /// The source of the call.
    pub cause: CallCause,
    /// The method that the client called, or the timer name.
    pub method: String,
    /// `ok`, or the error code.
    pub outcome: String,
    /// The time from leaving the queue to the reply, in milliseconds.
    pub took_ms: f64,
    /// The version that ran.
    pub version: u64,
}
