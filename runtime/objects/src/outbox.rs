//! Messages at their sender: they get their names, leave in parcels, and are removed when their arrival is confirmed.
//!
//! One delivery on a [channel](crate::channels) goes so:
//! 1. [`Parcel::oldest`] reads it. Messages for a state that was deleted since end here ([`Parcel::void`]).
//! 2. It waits for the commit of what it has read ([`leaves_after`]).
//! 3. Messages that belong elsewhere move to that channel ([`Parcel::readdressed`]). A shard function changes only
//!    where its workload keeps nothing, so none of them has arrived.
//! 4. Else it is sent ([`Parcel::delivery`]), and removed once the receiver has answered ([`Parcel::confirmed`]).
//!
//! A message whose key gets no shard, or whose row cannot be read, moves to the channel [`ASIDE`], where it holds up
//! no other. Whoever writes names has leave to change the rows that objects share.

use bytes::Bytes;
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Epoch, Position, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::channels::{Held, Progress, Way};
use crate::key_layout::OUTBOX;
use crate::messages::{Channel, RETAINED, Sent, Staged, decode, encode};
use crate::rows::after;
use crate::state::{StateError, StateView, Write};
use crate::turns::Place;

/// Stands for the shard of messages that have none.
pub const ASIDE: ShardId = ShardId(u32::MAX);
/// Messages, and about as many bytes, that go together.
pub const TOGETHER: (usize, usize) = (256, 48 << 10);
/// Rows that were kept for a backup and are removed at once.
const RELEASED_MAX: usize = 1_000;

/// What the messages of the next batch are named by (rule 33).
#[derive(Clone, Copy, Debug)]
pub struct Naming {
    /// The epoch under which it is written.
    pub epoch: Epoch,
    /// Where the log ends before it.
    pub last: Position,
    /// Since which restore.
    pub origin: u64,
}

impl Naming {
    /// A call's writes, with each message under its name. `shards` are those that they go to, in the order of the writes.
    pub fn named(self, rules: impl Rules, writes: Vec<Write>, shards: Vec<ShardId>) -> Vec<Write> {
        let mut shards = shards.into_iter();
        let name = |write: Write| {
            let Some((staged, _)) = staged(&write) else { return write };
            let Some(shard) = shards.next() else { return write };
            Write { key: self.row(rules, staged, shard), value: write.value }
        };
        writes.into_iter().map(name).collect()
    }

    fn row(self, rules: impl Rules, Staged { workload, number }: Staged<'_>, shard: ShardId) -> Bytes {
        let name = MessageName::new(rules, self.epoch, self.last, number);
        Channel { workload, shard, origin: self.origin }.row(name)
    }
}

/// The message that a write of a call sends, and its row.
pub fn staged(write: &Write) -> Option<(Staged<'_>, &Bytes)> {
    Staged::of_row(&write.key).zip(write.value.as_ref())
}

/// The channels of a place on which there are messages.
///
/// # Errors
/// The state cannot be read.
pub fn ways(view: &dyn StateView, from: &Place) -> Result<Vec<Way>, StateError> {
    let mut ways = Vec::new();
    for kind in [RETAINED, OUTBOX] {
        let mut start = Bytes::copy_from_slice(&[kind]);
        while let Some((row, _)) = view.scan(&start, Some(&[kind + 1]), 1, 0)?.pop() {
            let channel = Channel::of_row(&row).map(|(channel, _)| channel);
            start = channel.map_or_else(|| after(&row), |channel| channel.rows_of_all_origins(kind).end);
            ways.extend(channel.map(|channel| way_of(from, channel)));
        }
    }
    Ok(ways)
}

/// The way of a channel that begins at this place.
pub fn way_of(from: &Place, channel: Channel<'_>) -> Way {
    Way { from: from.clone(), to: channel.workload.into(), shard: channel.shard }
}

/// Up to where the sender's log is committed before a parcel leaves that was read when it ended at `last` (rule 34).
pub fn leaves_after(rules: impl Rules, last: Position) -> Position {
    if rules.holds(Rule::MessageLeavesCommitted) { last } else { Position(0) }
}

/// Removes the next of the messages that have arrived and were kept for a backup; nothing where none is left. Those of
/// another origin came with a restore, and may still have to arrive.
///
/// # Errors
/// The state cannot be read.
pub fn released(view: &dyn StateView, origin: u64) -> Result<Vec<Write>, StateError> {
    let mut start = Bytes::from_static(&[RETAINED]);
    loop {
        let rows = view.scan_keys(&start, Some(&[RETAINED + 1]), RELEASED_MAX, usize::MAX)?;
        let Some((last, _)) = rows.last() else { return Ok(Vec::new()) };
        start = after(last);
        let own = rows.into_iter().filter(|(row, _)| origin_of(row) == Some(origin));
        let removals: Vec<Write> = own.map(|(key, _)| Write { key, value: None }).collect();
        if !removals.is_empty() {
            return Ok(removals);
        }
    }
}

/// Messages of one channel and one origin that go together.
#[derive(Clone, Debug)]
pub struct Parcel {
    way: Way,
    origin: u64,
    messages: Vec<Message>,
}

#[derive(Clone, Debug)]
struct Message {
    row: Bytes,
    value: Bytes,
    sent: Result<Sent, StateError>,
}

impl Parcel {
    /// The oldest messages of a channel, in a cluster of this origin. Those from before a restore were sent before all
    /// others, also the ones that were kept for its backup.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn oldest(
        rules: impl Rules,
        view: &dyn StateView,
        way: &Way,
        origin: u64,
    ) -> Result<Option<Parcel>, StateError> {
        let channel = Channel { workload: &way.to, shard: way.shard, origin };
        let before_restore = [RETAINED, OUTBOX].into_iter().filter(|_| origin != 0).flat_map(|kind| {
            let (all, own) = (channel.rows_of_all_origins(kind), channel.rows(kind));
            [all.start..own.start, own.end..all.end]
        });
        for range in before_restore.chain([channel.rows(OUTBOX)]) {
            let mut rows = view.scan(&range.start, Some(&range.end), TOGETHER.0, TOGETHER.1)?;
            if !rules.holds(Rule::MessagesFromOldest) {
                rows.drain(..rows.len() / 2);
            }
            if let Some(parcel) = Parcel::of(way, rows) {
                return Ok(Some(parcel));
            }
        }
        Ok(None)
    }

    /// The parcel behind this one, on the channel [`ASIDE`]: there no message waits for another.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn behind(&self, view: &dyn StateView) -> Result<Option<Parcel>, StateError> {
        let channel = Channel { workload: &self.way.to, shard: self.way.shard, origin: self.origin };
        let Some(last) = self.messages.last() else { return Ok(None) };
        let end = channel.rows_of_all_origins(OUTBOX).end;
        Ok(Parcel::of(&self.way, view.scan(&after(&last.row), Some(&end), TOGETHER.0, TOGETHER.1)?))
    }

    fn of(way: &Way, rows: Vec<(Bytes, Bytes)>) -> Option<Parcel> {
        let origin = origin_of(&rows.first()?.0)?;
        let rows = rows.into_iter().take_while(|(row, _)| origin_of(row) == Some(origin));
        let messages = rows.map(|(row, value)| Message { sent: decode(&value), row, value }).collect();
        Some(Parcel { way: way.clone(), origin, messages })
    }

    /// The key that each message is for, or why it cannot be read.
    pub fn keys(&self) -> impl Iterator<Item = Result<&str, &StateError>> {
        self.messages.iter().map(|message| message.sent.as_ref().map(|sent| sent.to.as_str()))
    }

    /// Removes the messages whose receiver's state was deleted. That is asked by their origin, and by how far their
    /// sender knew the control log.
    pub fn void(&self, is_deleted_since: impl Fn(u64, u64) -> bool) -> Vec<Write> {
        let is_void = |sent: &Sent| is_deleted_since(self.origin, sent.known);
        let void = self.messages.iter().filter(|message| message.sent.as_ref().is_ok_and(is_void));
        void.map(Message::removal).collect()
    }

    /// Moves messages to the channels of these shards, one for each of [`Parcel::keys`]; nothing if all are on theirs.
    ///
    /// Each is sent anew, by who knows the control log up to `known`. Under the origin of an earlier history its new name
    /// could be below the mark of its new channel.
    ///
    /// # Errors
    /// As [`encode`].
    pub fn readdressed(
        &self,
        rules: impl Rules,
        shards: &[ShardId],
        (naming, known): (Naming, u64),
    ) -> Result<Vec<Write>, StateError> {
        let mut writes = Vec::new();
        for (number, (message, shard)) in (0..).zip(self.messages.iter().zip(shards)) {
            if *shard == self.way.shard {
                continue;
            }
            let value = match &message.sent {
                Ok(sent) => encode(&Sent { known, ..sent.clone() })?.into(),
                Err(_) => message.value.clone(),
            };
            let key = naming.row(rules, Staged { workload: &self.way.to, number }, *shard);
            writes.extend([message.removal(), Write { key, value: Some(value) }]);
        }
        Ok(writes)
    }

    /// What the receiver gets.
    pub fn delivery(&self) -> Delivery {
        let named = |message: &Message| Some((Channel::of_row(&message.row)?.1, message.value.clone()));
        Delivery {
            from: self.way.from.workload.to_string(),
            from_shard: self.way.from.shard,
            origin: self.origin,
            to_shard: self.way.shard,
            messages: self.messages.iter().filter_map(named).collect(),
        }
    }

    /// Removes the messages, which have arrived in a cluster of this origin. While a backup is made they are kept apart:
    /// it may have copied their receiver before they arrived.
    ///
    /// # Errors
    /// They are from before a restore, and stay where they are until the backup ends: kept apart, they would count as
    /// not delivered.
    pub fn confirmed(&self, origin: u64, is_backup_made: bool) -> Result<(Vec<Write>, Progress), Held> {
        let removals = self.messages.iter().map(Message::removal);
        if !is_backup_made {
            return Ok((removals.collect(), Progress::Made));
        }
        if self.origin != origin {
            return Err(Held::Backup);
        }
        let apart = |Message { row, value, .. }: &Message| Write {
            key: [&[RETAINED], &row[1..]].concat().into(),
            value: Some(value.clone()),
        };
        Ok((self.messages.iter().map(apart).chain(removals).collect(), Progress::Retained))
    }
}

impl Message {
    fn removal(&self) -> Write {
        Write { key: self.row.clone(), value: None }
    }
}

fn origin_of(row: &[u8]) -> Option<u64> {
    Channel::of_row(row).map(|(channel, _)| channel.origin)
}
