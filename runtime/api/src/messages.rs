//! Messages: calls that nobody waits for, and that are carried out once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;

use crate::calls::CallQuery;
use crate::endpoint::About::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::timers::WaitsFor;
use crate::words::words;

/// Sends a workload a message.
pub const SEND: Endpoint<CallQuery, (), Sent> = Endpoint::open(
    Verb::Post,
    "/v1/send/{workload}/{key}",
    "Have a call carried out later, once in effect; the reply says under which id",
)
.takes(Content::Bytes("application/octet-stream"));
/// Tells what has become of it.
pub const FATE: Endpoint<FateQuery> = Endpoint::open(
    Verb::Get,
    "/v1/sent/{workload}/{key}/{id}",
    "The reply to a message that was sent; 202 while it waits",
)
.gives(Content::Bytes("application/octet-stream"));
/// Lists the messages for a workload.
pub const LIST: Endpoint<ListQuery, (), Messages> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/messages",
    (Admin, Workload),
    "The messages for a workload, by key and number, page by page",
);
/// Has one carried out again, or removes it.
pub const CHANGE: Endpoint<(), Change, Acted> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/messages",
    (Admin, Workload),
    "Have a message that was given up carried out again, or remove one",
);
/// The same for several.
pub const CHANGE_MANY: Endpoint<(), ManyMessages, MessagesChanged> = Endpoint::new(
    Verb::Post,
    "/v1/workloads/{name}/messages/many",
    (Admin, Workload),
    "Have several messages carried out again, or remove them, in the order given",
);

/// Messages that one request changes at most: each waits for its key's turn, and for a commit.
pub const CHANGES_MAX: usize = 100;

/// A message was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sent {
    /// By this its sender asks what has become of it, at the address in the header `location`.
    pub id: String,
}

/// How long somebody waits for the reply.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FateQuery {
    /// At most so many milliseconds; not at all if it is left out.
    pub wait_ms: u64,
}

/// Which messages are asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListQuery {
    /// Only those for this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Those that were given up, and not those that wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Only after this key: that of the last message of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_key: Option<String>,
    /// And this number of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_number: Option<u64>,
    /// At most so many; 1,000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Messages {
    /// Whether they stand still, as the workload's timers do.
    pub is_paused: bool,
    /// In the order of their keys and numbers.
    pub messages: Vec<Message>,
    /// Whether there may be more after the last one.
    pub more: bool,
    /// Shards of which nobody could tell now: the messages there are missing.
    pub unknown_shards: usize,
}

/// A message that has arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Message {
    /// The key that it is for.
    pub key: String,
    /// Its number. Those of a key are carried out in this order.
    pub number: u64,
    /// The workload that has sent it; none where a client has.
    pub from_workload: Option<String>,
    /// The key that has.
    pub from_key: Option<String>,
    /// What it calls.
    pub method: String,
    /// What the call brings. Bytes that are no text are written as `\x` and two hexadecimal digits, a backslash as two.
    pub body: String,
    /// Why it was given up, or its last try has failed.
    pub trouble: Option<String>,
    /// Why it has not run.
    pub waits_for: WaitsFor,
}

/// What is to become of a message.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct Change {
    /// The key that it is for.
    pub key: String,
    /// Its number.
    pub number: u64,
    /// What becomes of it.
    pub act: Act,
}

/// What is to become of several.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManyMessages {
    /// 100 at most. Messages that are gone are passed over, so the request may be sent again.
    pub changes: Vec<Change>,
}

/// What has come of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MessagesChanged {
    /// How many of the messages were there.
    pub changed: usize,
}

words! {
    /// What somebody does to a message.
    Act {
        /// It is carried out again: after all others for its key if it was given up, else in its place.
        Run = "run",
        /// It is removed.
        Drop = "drop",
    }
}

/// It is done.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Acted {}
