//! Peer requests and replies about messages. They need format level 7 unless noted otherwise.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::messages::MessageName;

use crate::call::{Call, GuestReply};
use crate::listing::ListRequest;

/// Messages from one workload and shard to another, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The sending workload.
    pub from: String,
    /// The sending shard.
    pub from_shard: ShardId,
    /// Identifies the sender's last restore, since which the message names count.
    pub origin: u64,
    /// The shard of the receiving keys.
    pub to_shard: ShardId,
    /// Each message's name, and its row as stored by the sender.
    pub messages: Vec<(MessageName, Bytes)>,
}

impl Delivery {
    /// Returns the total size of the messages.
    pub fn bytes(&self) -> usize {
        self.messages.iter().map(|(_, row)| row.len()).sum()
    }
}

/// A [`Delivery`] that is routed to the shard's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryCall {
    /// The call that carries it. Its key is that of the first message.
    pub call: Call,
    pub delivery: Delivery,
}

/// An operator's action on a pending or dead-lettered message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageAction {
    /// Retries the message. A dead letter goes to the back of its key's queue.
    RunAgain,
    /// Deletes the message.
    Drop,
}

/// An action on one message of the call's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageCommand {
    /// The message's number.
    pub number: u64,
    pub act: MessageAction,
}

/// A [`MessageCommand`] that is routed to the shard's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageCall {
    /// The call that carries it. Its key is the message's.
    pub call: Call,
    pub turn: MessageCommand,
}

/// A request to list a workload's messages, which are identified by number.
pub type MessagesRequest = ListRequest<u64>;

/// A result of a [`MessagesRequest`]. Results are ordered by key and number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMessage {
    /// The receiving key.
    pub key: String,
    pub number: u64,
    /// The sending workload and key, or `None` if a client sent it.
    pub from: Option<(String, String)>,
    pub method: String,
    pub body: Bytes,
    /// The error of the last attempt, if it failed.
    pub trouble: Option<String>,
}

/// A request for the status of a message that a client sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentStatusRequest {
    /// The receiving workload.
    pub workload: String,
    /// The receiving key.
    pub key: String,
    /// The key's shard.
    pub shard: ShardId,
    /// The ticket that the client got when it sent the message.
    pub ticket: u64,
}

/// The status of a message that a client sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SentStatus {
    /// Pending or running, with the error of the last attempt if it failed.
    Waits(Option<String>),
    /// Dead-lettered, with the reason.
    GivenUp(String),
    /// Executed. The reply is `None` if it was too large to store.
    Done(Option<GuestReply>),
    /// No record exists: the message was deleted, or was executed so long ago that its record expired.
    Unknown,
}

/// Problems with a workload's messages on one node that need an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageAlert {
    /// The receiving workload.
    pub workload: String,
    /// The number of dead letters.
    pub given_up: u64,
    /// Whether messages for the workload exist although it is not deployed.
    pub is_missing: bool,
}

/// Messages that cannot be delivered although their receiver is deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedMessages {
    /// The sending workload.
    pub from: String,
    /// The receiving workload.
    pub to: String,
    pub reason: String,
}
