//! The sending side of messages. They are named, sent in batches, and removed once their delivery is
//! confirmed.
//!
//! One delivery on a [channel](crate::channels) has these steps:
//! 1. [`DeliveryBatch::oldest`] reads a batch. Messages whose receiver's state has since been deleted are
//!    dropped ([`DeliveryBatch::drop_obsolete`]).
//! 2. The sender waits until the rows that it read are committed ([`send_gate`]).
//! 3. Messages that belong to another shard move to that channel ([`DeliveryBatch::reroute`]). A new
//!    shard function never moves the key of a message that may have arrived.
//! 4. Otherwise the batch is sent ([`DeliveryBatch::delivery`]), and removed once the receiver replies
//!    ([`DeliveryBatch::confirm`]).
//!
//! A message whose key has no shard, or whose row is unreadable, moves to the [`UNROUTABLE`] channel, where
//! it blocks no others. The caller must hold the lock on shared rows when it writes message names.

use bytes::Bytes;
use shardloom_protocol::batch::ROW_BYTES_MAX;
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::channels::{BlockReason, ChannelId, DeliveryProgress};
use crate::key_layout::OUTBOX;
use crate::messages::{Channel, RETAINED, SentMessage, StagedMessage, decode, encode};
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};
use crate::timer_scheduler::WorkloadShard;

/// The placeholder shard of messages that have no receiving shard.
pub const UNROUTABLE: ShardId = ShardId(u32::MAX);
/// The placeholder shard of messages that were sent while their receiver was being resharded. They get their
/// channels afterwards, in order. Until the last of them has, later messages are parked behind them.
pub const PARKED: ShardId = ShardId(u32::MAX - 1);

/// Returns whether a channel's shard is a real one.
pub fn has_receiving_shard(shard: ShardId) -> bool {
    shard < PARKED
}

/// Maximum messages, and approximate bytes, per delivery.
pub const DELIVERY_TIMEOUT: (usize, usize) = (256, 48 << 10);
/// Maximum number of retained messages to remove at once after a backup.
const RELEASED_MAX: usize = 1_000;
/// Approximate bytes of those messages, which the scan loads.
const RELEASED_BYTES_MAX: usize = 1 << 20;

/// The inputs for naming the messages of the next write batch (rule 33).
#[derive(Clone, Copy, Debug)]
pub struct MessageNamer {
    /// The epoch in which the batch is written.
    pub epoch: Epoch,
    /// The end of the log before the batch.
    pub last: Position,
    /// Identifies the sender's last restore.
    pub origin: u64,
}

impl MessageNamer {
    /// Replaces the staged messages in a call's writes with named ones. `shards` are their receiving shards,
    /// in the order of the writes.
    pub fn assign_names(self, rules: impl Rules, writes: Vec<Write>, shards: Vec<ShardId>) -> Vec<Write> {
        let mut shards = shards.into_iter();
        let name = |write: Write| {
            let Some((staged_key, _)) = staged_message(&write) else { return write };
            let Some(shard) = shards.next() else { return write };
            Write { key: self.row(rules, staged_key, shard), value: write.value }
        };
        writes.into_iter().map(name).collect()
    }

    fn row(
        self,
        rules: impl Rules,
        StagedMessage { workload, number }: StagedMessage<'_>,
        shard: ShardId,
    ) -> Bytes {
        let name = MessageName::new(rules, self.epoch, self.last, number);
        Channel { workload, shard, origin: self.origin }.row(name)
    }
}

/// Returns the staged message in a write, if any, and its encoded value.
pub fn staged_message(write: &Write) -> Option<(StagedMessage<'_>, &Bytes)> {
    StagedMessage::from_row(&write.key).zip(write.value.as_ref())
}

/// Lists the channels of a workload on a shard that have messages.
pub fn list_channels(view: &dyn StateView, source: &WorkloadShard) -> Result<Vec<ChannelId>, StateError> {
    let mut channels = Vec::new();
    for kind in [RETAINED, OUTBOX] {
        let mut start = Bytes::copy_from_slice(&[kind]);
        while let Some((row, _)) = view.scan(&start, Some(&[kind + 1]), 1, 0)?.pop() {
            let channel = Channel::from_row(&row).map(|(channel, _)| channel);
            start = channel.map_or_else(|| next_key(&row), |channel| channel.rows_of_all_origins(kind).end);
            channels.extend(channel.map(|channel| channel_id(source, channel)));
        }
    }
    Ok(channels)
}

/// Returns the receiver of an undelivered message whose receiver and shard satisfy `is_relevant`. `origin` is
/// the sender's current origin.
pub fn find_undelivered(
    view: &dyn StateView,
    origin: u64,
    is_relevant: impl Fn(&str, ShardId) -> bool,
) -> Result<Option<String>, StateError> {
    for kind in [OUTBOX, RETAINED] {
        let mut start = Bytes::copy_from_slice(&[kind]);
        while let Some((row, _)) = view.scan_keys(&start, Some(&[kind + 1]), 1, 0)?.pop() {
            start = match Channel::from_row(&row) {
                None => next_key(&row),
                Some((channel, _)) if kind == RETAINED && channel.origin == origin => channel.rows(kind).end,
                Some((channel, _)) if is_relevant(channel.workload, channel.shard) => {
                    return Ok(Some(channel.workload.to_owned()));
                }
                Some((channel, _)) => channel.rows(kind).end,
            };
        }
    }
    Ok(None)
}

/// Returns whether messages to a workload are parked.
pub fn has_parked(view: &dyn StateView, workload: &str) -> Result<bool, StateError> {
    let rows = Channel { workload, shard: PARKED, origin: 0 }.rows_of_all_origins(OUTBOX);
    Ok(!view.scan_keys(&rows.start, Some(&rows.end), 1, 0)?.is_empty())
}

/// Returns the channel of an outbox row, and the key that the row has when it is parked.
pub fn parked_row(row: &[u8]) -> Option<(Channel<'_>, Bytes)> {
    let (channel, name) = Channel::from_row(row).filter(|_| row.first() == Some(&OUTBOX))?;
    Some((channel, Channel { shard: PARKED, ..channel }.row(name)))
}

/// Returns the ID of the channel from `source` to the given remote end.
pub fn channel_id(source: &WorkloadShard, channel: Channel<'_>) -> ChannelId {
    ChannelId { from: source.clone(), to: channel.workload.into(), shard: channel.shard }
}

/// Returns the log position that the sender must commit before it sends a batch. `last` is the end of the log
/// when the batch was read (rule 34).
pub fn send_gate(rules: impl Rules, last: Position) -> Position {
    if rules.is_enabled(Rule::MessageLeavesCommitted) { last } else { Position(0) }
}

/// Returns the next removals of delivered messages that were retained for a backup, or none if all are
/// removed. Messages of another origin came from a restore, and may still need delivery.
pub fn release_retained(view: &dyn StateView, origin: u64) -> Result<Vec<Write>, StateError> {
    let mut start = Bytes::from_static(&[RETAINED]);
    loop {
        let rows = view.scan_keys(&start, Some(&[RETAINED + 1]), RELEASED_MAX, RELEASED_BYTES_MAX)?;
        let Some((last, _)) = rows.last() else { return Ok(Vec::new()) };
        start = next_key(last);
        let origin_rows = rows.into_iter().filter(|(row, _)| origin_of(row) == Some(origin));
        let removals: Vec<Write> = origin_rows.map(|(key, _)| Write { key, value: None }).collect();
        if !removals.is_empty() {
            return Ok(removals);
        }
    }
}

/// Messages of one channel and one origin that are delivered together.
#[derive(Clone, Debug)]
pub struct DeliveryBatch {
    channel_id: ChannelId,
    origin: u64,
    messages: Vec<OutboxEntry>,
}

#[derive(Clone, Debug)]
struct OutboxEntry {
    row: Bytes,
    value: Bytes,
    sent: Result<SentMessage, StateError>,
}

impl DeliveryBatch {
    /// Reads a channel's oldest messages. `origin` is the sender's current origin. Messages from before a
    /// restore come first, including those that were retained for its backup.
    pub fn oldest(
        rules: impl Rules,
        view: &dyn StateView,
        id: &ChannelId,
        origin: u64,
    ) -> Result<Option<DeliveryBatch>, StateError> {
        let channel = Channel { workload: &id.to, shard: id.shard, origin };
        let before_restore = [RETAINED, OUTBOX].into_iter().filter(|_| origin != 0).flat_map(|kind| {
            let (all_origins_range, own_origin_range) =
                (channel.rows_of_all_origins(kind), channel.rows(kind));
            [all_origins_range.start..own_origin_range.start, own_origin_range.end..all_origins_range.end]
        });
        for range in before_restore.chain([channel.rows(OUTBOX)]) {
            let mut rows =
                view.scan(&range.start, Some(&range.end), DELIVERY_TIMEOUT.0, DELIVERY_TIMEOUT.1)?;
            if !rules.is_enabled(Rule::MessagesFromOldest) {
                rows.drain(..rows.len() / 2);
            }
            if let Some(batch) = DeliveryBatch::from_rows(id, rows) {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Reads the batch after this one on the [`UNROUTABLE`] channel, where messages do not block each other.
    pub fn next_batch(&self, view: &dyn StateView) -> Result<Option<DeliveryBatch>, StateError> {
        let channel =
            Channel { workload: &self.channel_id.to, shard: self.channel_id.shard, origin: self.origin };
        let Some(last) = self.messages.last() else { return Ok(None) };
        let end = channel.rows_of_all_origins(OUTBOX).end;
        Ok(DeliveryBatch::from_rows(
            &self.channel_id,
            view.scan(&next_key(&last.row), Some(&end), DELIVERY_TIMEOUT.0, DELIVERY_TIMEOUT.1)?,
        ))
    }

    fn from_rows(id: &ChannelId, rows: Vec<(Bytes, Bytes)>) -> Option<DeliveryBatch> {
        debug_assert!(rows.is_sorted_by(|(a, _), (b, _)| a < b), "a batch must be in sending order");
        let origin = origin_of(&rows.first()?.0)?;
        let rows = rows.into_iter().take_while(|(row, _)| origin_of(row) == Some(origin));
        let messages = rows.map(|(row, value)| OutboxEntry { sent: decode(&value), row, value }).collect();
        Some(DeliveryBatch { channel_id: id.clone(), origin, messages })
    }

    /// Whether the batch has a large row.
    pub fn is_large(&self) -> bool {
        self.messages.iter().any(|message| message.value.len() > ROW_BYTES_MAX)
    }

    /// Returns each message's receiving key, or its decoding error.
    pub fn keys(&self) -> impl Iterator<Item = Result<&str, &StateError>> {
        self.messages.iter().map(|message| message.sent.as_ref().map(|sent| sent.to.as_str()))
    }

    /// Returns the removals of messages whose receiver's state was deleted. `is_deleted_since` receives a
    /// message's origin and control log index.
    pub fn drop_obsolete(&self, is_deleted_since: impl Fn(u64, u64) -> bool) -> Vec<Write> {
        let is_obsolete = |sent_message: &SentMessage| is_deleted_since(self.origin, sent_message.known);
        let obsolete = self.messages.iter().filter(|message| message.sent.as_ref().is_ok_and(is_obsolete));
        obsolete.map(OutboxEntry::removal).collect()
    }

    /// Moves messages to the channels of `shards`, which has one entry for each of [`DeliveryBatch::keys`].
    /// Returns no writes if all are on the right channel.
    ///
    /// A moved message counts as newly sent, at control log index `known`. Under an earlier origin, its new
    /// name could be below the new channel's delivery mark.
    pub fn reroute(
        &self,
        rules: impl Rules,
        shards: &[ShardId],
        namer: MessageNamer,
        known: u64,
    ) -> Result<Vec<Write>, StateError> {
        debug_assert_eq!(shards.len(), self.messages.len(), "every message needs a shard");
        let mut writes = Vec::new();
        for (number, (message, shard)) in (0..).zip(self.messages.iter().zip(shards)) {
            if *shard == self.channel_id.shard {
                continue;
            }
            let value = match &message.sent {
                Ok(sent) => encode(&SentMessage { known, ..sent.clone() })?.into(),
                Err(_) => message.value.clone(),
            };
            let key = namer.row(rules, StagedMessage { workload: &self.channel_id.to, number }, *shard);
            writes.extend([message.removal(), Write { key, value: Some(value) }]);
        }
        Ok(writes)
    }

    /// Builds the request for the receiver.
    pub fn delivery(&self) -> Delivery {
        let to_named_message =
            |message: &OutboxEntry| Some((Channel::from_row(&message.row)?.1, message.value.clone()));
        Delivery {
            from: self.channel_id.from.workload.to_string(),
            from_shard: self.channel_id.from.shard,
            origin: self.origin,
            to_shard: self.channel_id.shard,
            messages: self.messages.iter().filter_map(to_named_message).collect(),
        }
    }

    /// Removes the delivered messages. `origin` is the sender's current origin. During a backup they are
    /// retained instead, because the backup may have copied the receiver before they arrived.
    ///
    /// Fails during a backup if they are from before a restore. They stay in the outbox until the backup
    /// ends, because as retained rows they would count as undelivered.
    pub fn confirm(
        &self,
        origin: u64,
        is_backup_running: bool,
    ) -> Result<(Vec<Write>, DeliveryProgress), BlockReason> {
        let removals = self.messages.iter().map(OutboxEntry::removal);
        if !is_backup_running {
            return Ok((removals.collect(), DeliveryProgress::Delivered));
        }
        if self.origin != origin {
            return Err(BlockReason::Backup);
        }
        let retain = |OutboxEntry { row, value, .. }: &OutboxEntry| Write {
            key: [&[RETAINED], &row[1..]].concat().into(),
            value: Some(value.clone()),
        };
        Ok((self.messages.iter().map(retain).chain(removals).collect(), DeliveryProgress::Retained))
    }
}

impl OutboxEntry {
    fn removal(&self) -> Write {
        Write { key: self.row.clone(), value: None }
    }
}

fn origin_of(row: &[u8]) -> Option<u64> {
    Channel::from_row(row).map(|(channel, _)| channel.origin)
}
