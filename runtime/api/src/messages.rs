//! Messages: one-way calls that are processed exactly once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;

use crate::calls::CallParams;
use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
pub use crate::timers::Act;
use crate::timers::WaitsFor;

/// Sends a message to a workload.
pub const SEND: Endpoint<CallParams, (), Sent> = Endpoint::public(
    Verb::Post,
    "/v1/send/{workload}/{key}",
    "Send a message for exactly-once processing, and return its ID",
)
.with_request_content(Content::Bytes("application/octet-stream"));
/// Returns the result of a message.
pub const RESULT: Endpoint<FateQuery> = Endpoint::public(
    Verb::Get,
    "/v1/sent/{workload}/{key}/{id}",
    "Get the reply to a message, or 202 while it is pending",
)
.with_response_content(Content::Bytes("application/octet-stream"));
/// Lists the messages for a workload.
pub const LIST: Endpoint<MessageListQuery, (), Messages> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/messages",
    Admin,
    Workload,
    "List a workload's incoming messages, ordered by key and number",
);
/// Retries or deletes a message.
pub const CHANGE: Endpoint<(), MessageChange, MessageAck> =
    Endpoint::new(Verb::Post, "/v1/workloads/{name}/messages", Admin, Workload, "Retry or delete a message");
/// Retries or deletes several messages.
pub const CHANGE_MANY: Endpoint<(), ManyMessages, MessagesChanged> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/messages/many",
    Admin,
    Workload,
    "Retry or delete several messages, in the given order",
);

/// The maximum number of messages that one request can change. Each change waits in its key's queue and for a
/// commit.
pub const CHANGES_MAX: usize = 100;

/// An accepted message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sent {
    /// The message ID. Fetch the result from the URL in the `location` header.
    pub id: String,
}

/// Options for fetching a message's reply.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FateQuery {
    /// The maximum time to wait for the reply, in milliseconds. By default, the request does not wait.
    pub wait_ms: u64,
}

/// Filters and pagination for listing messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "ListQuery")]
pub struct MessageListQuery {
    /// Return only messages for this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Return dead letters instead of pending messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Pagination cursor: the key of the last message on the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_key: Option<String>,
    /// Pagination cursor: the number of the last message on the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_number: Option<u64>,
    /// The maximum number of results, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Messages {
    /// Whether the workload's messages and timers are paused.
    pub is_paused: bool,
    /// The messages, ordered by key and number.
    pub messages: Vec<Message>,
    /// Whether there may be another page.
    pub more: bool,
    /// The number of shards that could not be read. Their messages are not listed.
    pub unknown_shards: usize,
}

/// An incoming message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Message {
    /// The destination key.
    pub key: String,
    /// The message's sequence number. Messages for a key are processed in this order.
    pub number: u64,
    /// The sending workload. Null if a client sent the message.
    pub from_workload: Option<String>,
    /// The sending key.
    pub from_key: Option<String>,
    /// The method to call.
    pub method: String,
    /// The message body. Non-text bytes are escaped as `\xNN`, and a backslash as `\\`.
    pub body: String,
    /// The reason that the message was dead-lettered, or the error from its last attempt.
    pub trouble: Option<String>,
    /// The reason that the message has not run yet.
    pub waits_for: WaitsFor,
}

/// A request to retry or delete a message.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, rename = "Change")]
pub struct MessageChange {
    /// The destination key.
    pub key: String,
    /// The message's sequence number.
    pub number: u64,
    /// The action: `run` retries the message, and `drop` deletes it.
    pub act: Act,
}

/// A request to retry or delete several messages.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManyMessages {
    /// Up to 100 changes. Messages that no longer exist are skipped, so the request is safe to retry.
    pub changes: Vec<MessageChange>,
}

/// The result of retrying or deleting several messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MessagesChanged {
    /// The number of messages that were found and changed.
    pub changed: usize,
}

/// An empty response that indicates success.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Acted")]
pub struct MessageAck {}
