//! Classifies the rows of an object-scoped workload by what decides their shard.
//!
//! The matches have no wildcard, so a new kind of row does not compile until it has a role.

use crate::messages::parse_inbox_row;
use crate::object::object_of;
use crate::parts::{PartsId, id_of_part};
use crate::rows::{AuxiliaryKind, RowKind};
use crate::timers::{TimerName, parse_due_row};

/// The role of a row, which determines its treatment in resharding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowRole<'a> {
    /// It moves unchanged to the shard of this key.
    Keyed(&'a str),
    /// A received message and its number. It moves unchanged, because numbers are compared only within a key.
    Inbox(&'a str, u64),
    /// It moves unchanged, and takes the parts that it references along.
    PartsManifest(&'a str),
    /// It follows its manifest, and is dropped if it has none.
    Part(PartsId),
    /// It moves with its key, and refers to the numbers of messages and idempotency records.
    ErasureMarker(&'a str),
    /// A row of a staged restore. It moves with its key, and can refer to a delivery mark.
    Staged(&'a str),
    /// It moves with the key whose hash it contains, and is renumbered.
    IdempotencyRecord,
    /// A sent message. It moves with its sender, and is renamed for its new channel.
    Outgoing,
    /// It describes a channel between two shard numbers, so it is valid only under the same shard count.
    DeliveryMark,
    /// It describes the old shard as a whole. The new shard gets its own, if it needs one.
    Bookkeeping,
}

impl RowRole<'_> {
    /// Returns a row's role. Returns `None` for a shard-scoped value, and for a row that is corrupt or from a
    /// newer build.
    pub(super) fn of(row: &[u8]) -> Option<RowRole<'_>> {
        Some(match RowKind::from_row(row)? {
            RowKind::Value | RowKind::BucketValue => return None,
            RowKind::ObjectValue => RowRole::Keyed(object_of(row)?),
            RowKind::Reply => RowRole::IdempotencyRecord,
            RowKind::ReplyOrder | RowKind::ReplyCount | RowKind::ReplyClock | RowKind::MessageNumber => {
                RowRole::Bookkeeping
            }
            RowKind::Timer | RowKind::TimerDeadLetter => RowRole::Keyed(TimerName::from_row(row)?.key),
            RowKind::TimerDue => RowRole::Keyed(parse_due_row(row)?.1.key),
            RowKind::MessagePending | RowKind::MessageDeadLetter => {
                let (key, number) = parse_inbox_row(row)?;
                RowRole::Inbox(key, number)
            }
            RowKind::MessageSent | RowKind::MessageRetained => RowRole::Outgoing,
            RowKind::MessageMark => RowRole::DeliveryMark,
            RowKind::Auxiliary => {
                let rest = row.get(2..)?;
                match AuxiliaryKind::from_row(row)? {
                    AuxiliaryKind::Ttl => RowRole::Keyed(object_of(rest)?),
                    AuxiliaryKind::PartsManifest => RowRole::PartsManifest(object_of(rest)?),
                    AuxiliaryKind::Part => RowRole::Part(id_of_part(row)?),
                    AuxiliaryKind::OrphanMarker => RowRole::Bookkeeping,
                    // Backups omit history.
                    AuxiliaryKind::HistoryHead | AuxiliaryKind::HistoryPoint => RowRole::Bookkeeping,
                    AuxiliaryKind::ErasureMarker => RowRole::ErasureMarker(leading_key(rest)?),
                    AuxiliaryKind::StagedRestore => RowRole::Staged(leading_key(rest)?),
                    AuxiliaryKind::TtlIndex
                    | AuxiliaryKind::ExpiryWatermark
                    | AuxiliaryKind::FeedHead
                    | AuxiliaryKind::FeedEvents
                    | AuxiliaryKind::Socket => RowRole::Keyed(leading_key(rest)?),
                }
            }
        })
    }

    /// Returns the key that the row's name contains.
    pub(super) fn key(&self) -> Option<&str> {
        match self {
            RowRole::Keyed(key)
            | RowRole::Inbox(key, _)
            | RowRole::PartsManifest(key)
            | RowRole::Staged(key)
            | RowRole::ErasureMarker(key) => Some(key),
            RowRole::Part(_)
            | RowRole::IdempotencyRecord
            | RowRole::Outgoing
            | RowRole::DeliveryMark
            | RowRole::Bookkeeping => None,
        }
    }
}

/// Parses a key that ends at a zero byte or with the row.
fn leading_key(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes.split(|byte| *byte == 0).next()?).ok()
}
