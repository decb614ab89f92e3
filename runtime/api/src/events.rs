//! Cluster events, as a stream of server-sent events.
//!
//! An event's ID is its Raft log index, which is the same on every node. A client that loses its node can
//! resume on another by sending the last ID that it saw in `last-event-id` or `since`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::access::TokenRole;
use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::entry_time::Entry;
use crate::string_enum::{string_enum, string_newtype};

/// The header that a client sends when it reconnects.
pub const LAST_EVENT_ID: &str = "last-event-id";

/// Streams past events, and optionally new ones.
pub const EVENTS: Endpoint<EventQuery, (), Event> = Endpoint::new(
    Verb::Get,
    "/v1/events",
    Reader,
    Cluster,
    "Stream cluster events as server-sent events, with Raft log indexes as event IDs",
)
.with_response_content(Content::Events);

/// Options for the event stream.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EventQuery {
    /// Return only events after this index. Defaults to all retained events.
    pub since: Option<u64>,
    /// Keep the stream open and send new events.
    pub follow: bool,
}

impl Default for EventQuery {
    fn default() -> EventQuery {
        EventQuery { since: None, follow: true }
    }
}

/// The event type that reports missed events: those before some index are no longer retained.
pub const GAP: &str = "gap";

string_newtype! {
    /// The type of a cluster event.
    EventType, shardloom_control::Event::NAMES.iter().chain(&[GAP]).collect::<Vec<_>>()
}

string_enum! {
    /// A node's intended membership status.
    Standing {
        /// The node is waiting for an operator to admit it.
        Pending = "pending",
        /// The node is a full member.
        Active = "active",
        /// The node is handing over its shards and replicas.
        Draining = "draining",
    }
}

/// A cluster event. The optional fields depend on its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Event {
    /// The Raft log entry that caused the event.
    #[serde(flatten)]
    pub entry: Entry,
    /// The event type.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// The event's type-specific fields.
    #[serde(flatten)]
    pub about: About,
}

/// The event's type-specific fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct About {
    /// The affected node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The node's membership status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// The Raft leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The leader's term.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The voting nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<Vec<String>>,
    /// The shards' new or proposed epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The affected shards, as a list of ranges such as `0-5,9`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<String>,
    /// The number of affected shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Shards that have moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves: Option<Vec<Moved>>,
    /// The number of shards in a new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_count: Option<u32>,
    /// The workload or token name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The workload version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The digest of a component.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
    /// The percentage of shards that run the canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// A human-readable reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The changed settings and their values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<BTreeMap<String, u64>>,
    /// The sequence number of a certificate authority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authority: Option<u64>,
    /// The certificate rotation phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The token's role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<TokenRole>,
    /// The format level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// The digest of a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The number of restored workloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workloads: Option<u32>,
    /// For a `gap` event, the index after which events are missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
}

/// Shards that have moved together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MovedShards")]
pub struct Moved {
    /// The previous owner.
    pub from: Option<String>,
    /// The new owner. Equal to `from` if only the replicas changed.
    pub to: Option<String>,
    /// The affected shards, as a list of ranges such as `0-5,9`.
    pub shards: String,
    /// The number of affected shards.
    pub count: u32,
}
