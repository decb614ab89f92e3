//! Calls to workloads. Each workload defines its own request and response bodies.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Content, Endpoint, Verb};

/// The caller's timeout, in milliseconds.
pub const TIMEOUT_HEADER: &str = "shardloom-timeout-ms";
/// The idempotency key, which makes a call execute once however often it is sent.
pub const IDEMPOTENCY_HEADER: &str = "idempotency-key";
/// The ID of the node's cluster. In a request, the only cluster that may execute it.
pub const CLUSTER_HEADER: &str = "shardloom-cluster";
/// The shards of a workload that does not have the default layout.
pub const LAYOUT_HEADER: &str = "shardloom-layout";
/// The headers that Shardloom adds to a call response, if they apply and their values are known.
pub const REPLY_HEADERS: [&str; 7] = [
    CLUSTER_HEADER,
    "shardloom-node",
    "shardloom-node-http",
    "shardloom-shard",
    LAYOUT_HEADER,
    "shardloom-epoch",
    "shardloom-workload-version",
];

/// Calls a handler.
pub const CALL: Endpoint<CallParams> =
    Endpoint::public(Verb::Post, "/v1/call/{workload}/{key}", "Call a workload's handler")
        .with_request_content(Content::Bytes("application/octet-stream"))
        .with_response_content(Content::Bytes("application/octet-stream"));
/// Queries a handler. Opens a feed with `accept: text/event-stream`, or a WebSocket with
/// `upgrade: websocket`.
pub const QUERY: Endpoint<CallParams> = Endpoint::public(
    Verb::Get,
    "/v1/call/{workload}/{key}",
    "Run a read-only query, or subscribe to a feed over server-sent events or a WebSocket",
)
.with_response_content(Content::Bytes("application/octet-stream"));
/// Sends a request to a `wasi:http` component.
pub const WEB: Endpoint = Endpoint::public(
    Verb::Any,
    "/w/{workload}/{path}",
    "Send a request with any method to an HTTP component",
)
.with_request_content(Content::Bytes("*/*"))
.with_response_content(Content::Bytes("*/*"));

/// The prefix that a client adds to a request path to find its protected resource metadata (RFC 9728).
pub const RESOURCE_METADATA_PREFIX: &str = "/.well-known/oauth-protected-resource";
/// Returns the token issuer for a workload's callers.
pub const RESOURCE_METADATA: Endpoint<(), (), ResourceMetadata> = Endpoint::public(
    Verb::Get,
    "/.well-known/oauth-protected-resource/{path}",
    "Get the token issuer for a path",
);

/// OAuth protected resource metadata (RFC 9728).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Login")]
pub struct ResourceMetadata {
    /// The resource URL, as requested by the client.
    pub resource: String,
    /// The token issuer.
    pub authorization_servers: Vec<String>,
    /// The supported ways to send a bearer token.
    pub bearer_methods_supported: Vec<String>,
}

/// The parameters of a call.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CallQuery")]
pub struct CallParams {
    /// The method to call. Defaults to the empty string.
    pub method: String,
    /// The key, if the path ends with a slash. Use this for the keys `.` and `..`, which URL parsers remove
    /// from a path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}
