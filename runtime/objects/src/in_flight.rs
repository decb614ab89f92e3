//! Matches the sent messages in a backup against the delivery marks of their receivers.
//!
//! A backup copies shards at different times, so a sender's copy can contain a message that the receiver's
//! copy has already accepted. The receiver's mark distinguishes these from messages that are in flight.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;

use crate::inbox;
use crate::key_layout::OUTBOX;
use crate::messages::{Channel, RETAINED, SentMessage, decode, encode, sender_of_mark};
use crate::outbox::has_receiving_shard;
use crate::state::StateError;

/// The location of a channel's delivery mark, in the receiver's state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MarkLocation {
    shard: ShardId,
    workload: String,
    row: Bytes,
}

/// A message in its sender's state: either unconfirmed, or retained for a backup.
#[derive(Clone, Debug)]
pub struct OutgoingMessage {
    mark: MarkLocation,
    name: MessageName,
}

impl OutgoingMessage {
    /// Parses a row key of `sender` on `shard`. Returns `None` for other kinds of rows, and for messages
    /// that have no receiving shard.
    pub fn parse(shard: ShardId, sender: &str, row: &[u8]) -> Option<OutgoingMessage> {
        if !matches!(row.first(), Some(&(OUTBOX | RETAINED))) {
            return None;
        }
        let (channel, name) =
            Channel::from_row(row).filter(|(channel, _)| has_receiving_shard(channel.shard))?;
        let row = Channel { workload: sender, shard, origin: channel.origin }.mark();
        let mark = MarkLocation { shard: channel.shard, workload: channel.workload.to_owned(), row };
        Some(OutgoingMessage { mark, name })
    }

    /// Converts the message to a row of an [extract](crate::extract), if it is addressed to this object.
    /// The row's key is the key of the channel's mark, followed by the message's name.
    pub fn extract_row(
        &self,
        workload: &str,
        key: &str,
        value: &[u8],
    ) -> Result<Option<(Bytes, Bytes)>, StateError> {
        // An unreadable message is never delivered, so it belongs to no object.
        let (Some((sender, _)), Ok(sent_message)) =
            (sender_of_mark(&self.mark.row), decode::<SentMessage>(value))
        else {
            return Ok(None);
        };
        if self.mark.workload != workload || sent_message.to != key {
            return Ok(None);
        }
        let row = [&self.mark.row[..], &self.name.to_bytes()].concat();
        Ok(Some((row.into(), encode(&inbox::to_incoming(sender, sent_message).1)?.into())))
    }

    /// Whether both messages use the same channel.
    pub fn shares_channel(&self, other: &OutgoingMessage) -> bool {
        self.mark == other.mark
    }
}

/// The delivery marks of selected channels.
#[derive(Debug, Default)]
pub struct DeliveryMarks(BTreeMap<MarkLocation, Option<MessageName>>);

impl DeliveryMarks {
    /// Selects the channels of these messages. Their marks are unknown until [`DeliveryMarks::add_row`].
    pub fn for_messages<'a>(messages: impl IntoIterator<Item = &'a OutgoingMessage>) -> DeliveryMarks {
        DeliveryMarks(messages.into_iter().map(|message| (message.mark.clone(), None)).collect())
    }

    /// Returns the shards that store the selected marks.
    pub fn shards(&self) -> BTreeSet<ShardId> {
        self.0.keys().map(|mark| mark.shard).collect()
    }

    /// Records a row of `workload` on `shard`, if it is a selected mark.
    pub fn add_row(&mut self, shard: ShardId, workload: &str, row: Bytes, value: &[u8]) {
        if sender_of_mark(&row).is_some()
            && let Some(mark) = self.0.get_mut(&MarkLocation { shard, workload: workload.to_owned(), row })
        {
            *mark = MessageName::from_bytes(value);
        }
    }

    /// Whether the receiver has accepted the message, and would drop a second delivery.
    pub fn is_delivered(&self, message: &OutgoingMessage) -> bool {
        !message.name.is_new(AllRules, self.0.get(&message.mark).copied().flatten())
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::{Epoch, Position};

    use super::*;
    use crate::outbox::UNROUTABLE;

    const SENDER: ShardId = ShardId(1);
    const TO: Channel<'_> = Channel { workload: "shop", shard: ShardId(2), origin: 7 };
    const FROM: Channel<'_> = Channel { workload: "till", shard: SENDER, origin: 7 };

    fn name(position: u64) -> MessageName {
        MessageName::new(AllRules, Epoch(1), Position(position), 0)
    }

    fn message(kind: u8, position: u64) -> OutgoingMessage {
        let row = [&[kind], &TO.row(name(position))[1..]].concat();
        OutgoingMessage::parse(SENDER, "till", &row).unwrap()
    }

    #[test]
    fn only_own_channel_mark_applies() {
        let messages = [message(RETAINED, 4), message(OUTBOX, 5), message(RETAINED, 6)];
        let mut marks = DeliveryMarks::for_messages(&messages);
        assert_eq!(marks.shards(), BTreeSet::from([TO.shard]));
        for (shard, workload, channel) in [
            (ShardId(3), "shop", FROM),
            (TO.shard, "other", FROM),
            (TO.shard, "shop", Channel { origin: 0, ..FROM }),
            (TO.shard, "shop", Channel { shard: ShardId(3), ..FROM }),
            (TO.shard, "shop", Channel { workload: "other", ..FROM }),
        ] {
            marks.add_row(shard, workload, channel.mark(), &name(9).to_bytes());
        }
        assert!(!messages.iter().any(|message| marks.is_delivered(message)));
        marks.add_row(TO.shard, "shop", FROM.mark(), &name(5).to_bytes());
        assert_eq!(messages.map(|message| marks.is_delivered(&message)), [true, true, false]);
    }

    #[test]
    fn ignores_unroutable_messages_and_other_rows() {
        for row in [Channel { shard: UNROUTABLE, ..TO }.row(name(1)), FROM.mark(), Bytes::new()] {
            assert!(OutgoingMessage::parse(SENDER, "till", &row).is_none());
        }
    }
}
