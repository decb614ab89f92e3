//! Message names, which ensure that messages between objects arrive exactly once and in the order in which
//! they were sent.
//!
//! A message is a row in its sender's state until its delivery is confirmed. From then on it is a row in its
//! receiver's state.

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Position};
use crate::protocol::rules::{Rule, Rules};

/// Identifies a message among those that one workload sends from one shard. Names increase in sending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageName {
    epoch: Epoch,
    after: Position,
    number: u32,
}

impl MessageName {
    /// The encoded size of a name.
    pub const BYTES: usize = 20;

    /// Returns the name of a call's message `number`. `after` is the end of the shard's log before the call's
    /// writes.
    ///
    /// The epoch keeps names increasing when a repair has discarded the end of the log, whose positions are
    /// then reused (rule 33).
    pub fn new(rules: impl Rules, epoch: Epoch, after: Position, number: u32) -> MessageName {
        let epoch = if rules.is_enabled(Rule::MessageNamedByEpoch) { epoch } else { Epoch(0) };
        MessageName { epoch, after, number }
    }

    /// Encodes the name as a key that sorts in the same order.
    pub fn to_bytes(self) -> [u8; MessageName::BYTES] {
        let mut bytes = [0; MessageName::BYTES];
        bytes[..8].copy_from_slice(&self.epoch.0.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.after.0.to_be_bytes());
        bytes[16..].copy_from_slice(&self.number.to_be_bytes());
        bytes
    }

    /// Decodes a name, or returns `None` if the length is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Option<MessageName> {
        let (epoch, rest) = bytes.split_first_chunk()?;
        let (after, number) = rest.split_first_chunk()?;
        Some(MessageName {
            epoch: Epoch(u64::from_be_bytes(*epoch)),
            after: Position(u64::from_be_bytes(*after)),
            number: u32::from_be_bytes(number.try_into().ok()?),
        })
    }

    /// Whether this message has not arrived yet. `mark` is the last message received from the same sender
    /// (rule 35).
    pub fn is_new(self, rules: impl Rules, mark: Option<MessageName>) -> bool {
        mark.is_none_or(|mark| self > mark) || !rules.is_enabled(Rule::MessageArrivesOnce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::rules::AllRules;

    fn name(epoch: u64, after: u64, number: u32) -> MessageName {
        MessageName::new(AllRules, Epoch(epoch), Position(after), number)
    }

    #[test]
    fn orders_by_epoch_position_and_number() {
        let names = [name(1, 900, 7), name(2, 5, 0), name(2, 5, 1), name(2, 300, 0)];
        assert!(names.is_sorted());
        assert!(names.map(MessageName::to_bytes).is_sorted());
        assert_eq!(names.map(|name| MessageName::from_bytes(&name.to_bytes())), names.map(Some));
        assert_eq!([MessageName::from_bytes(&[0; 19]), MessageName::from_bytes(&[0; 21])], [None; 2]);
    }

    #[test]
    fn mark_covers_earlier_names() {
        let mark = Some(name(2, 5, 1));
        let is_new = [name(2, 5, 0), name(2, 5, 1), name(2, 5, 2)].map(|name| name.is_new(AllRules, mark));
        assert_eq!(is_new, [false, false, true]);
        assert!(name(0, 0, 0).is_new(AllRules, None));
    }
}
