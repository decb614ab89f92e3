//! What the servers of two nodes tell each other of messages. It is of level 7, where nothing else is said.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::messages::MessageName;

use crate::call::{Call, GuestReply};

/// Messages from one workload and shard to another, the oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The workload that has sent them.
    pub from: String,
    /// The shard on which it has.
    pub from_shard: ShardId,
    /// Since which restore of that workload they are counted.
    pub origin: u64,
    /// The shard that their keys belong to.
    pub to_shard: ShardId,
    /// Their names, and their rows as the sender has them.
    pub messages: Vec<(MessageName, Bytes)>,
}

impl Delivery {
    /// The bytes of all messages together.
    pub fn bytes(&self) -> usize {
        self.messages.iter().map(|(_, row)| row.len()).sum()
    }
}

/// The same on its way to the owner of the shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryCall {
    /// The call that it is made as. Its key is that of the first message.
    pub call: Call,
    /// What is delivered.
    pub delivery: Delivery,
}

/// What is to become of a message that was given up, or waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageAct {
    /// It is tried again: behind all others for its key, if it was given up.
    RunAgain,
    /// It is removed.
    Drop,
}

/// A message for the call's key, and what is to become of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageTurn {
    /// Its number.
    pub number: u64,
    /// What becomes of it.
    pub act: MessageAct,
}

/// The same on its way to the owner of the shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageCall {
    /// The call that it is made as. Its key is the message's.
    pub call: Call,
    /// What is to be done in its turn.
    pub turn: MessageTurn,
}

/// Which messages for a workload are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessagesAsk {
    /// The workload.
    pub workload: String,
    /// Only those for this key.
    pub key: Option<String>,
    /// Those that were given up, and not those that wait.
    pub given_up: bool,
    /// After this key and this number.
    pub after: Option<(String, u64)>,
    /// At most so many.
    pub limit: usize,
}

/// Messages for a workload on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessagesFound {
    /// The first of them, by key and number.
    pub messages: Vec<MessageFound>,
    /// The shards that the node serves.
    pub shards: Vec<ShardId>,
}

/// A message as it stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageFound {
    /// Whom it is for.
    pub key: String,
    /// Its number.
    pub number: u64,
    /// The workload and the key that have sent it; none where a client has.
    pub from: Option<(String, String)>,
    /// What it calls.
    pub method: String,
    /// What the call brings.
    pub body: Bytes,
    /// Why its last try has failed, if it has.
    pub trouble: Option<String>,
}

/// Asks what has become of a message that a client has sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentAsk {
    /// The workload that it was sent to.
    pub workload: String,
    /// The key.
    pub key: String,
    /// The key's shard.
    pub shard: ShardId,
    /// The word by which its client may ask.
    pub ticket: u64,
}

/// What has become of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SentFate {
    /// It waits, or is carried out at this moment; why its last try has failed, if it has.
    Waits(Option<String>),
    /// It was given up, and why.
    GivenUp(String),
    /// It was carried out. The reply is none where that was too large to be kept.
    Done(Option<GuestReply>),
    /// Nobody knows it: it was removed, or was carried out so long ago that it is forgotten.
    Unknown,
}

/// What an operator should know of a workload's messages on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageTrouble {
    /// The workload that they are for.
    pub workload: String,
    /// Messages that were given up.
    pub given_up: u64,
    /// Whether there are any for it although it is not deployed.
    pub is_missing: bool,
}

/// Messages that stay with their sender though their receiver is deployed. Of level 9.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldMessages {
    /// The workload that has sent them.
    pub from: String,
    /// The one that they are for.
    pub to: String,
    /// Why they do not arrive.
    pub reason: String,
}
