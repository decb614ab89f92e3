//! Computes the rows and notifications for a change to a feed.

use bytes::Bytes;
use shardloom_protocol::live::{EventId, FeedNotification, PublishedEntries};
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::layout::{FeedHead, StoredCall, decode_entries, head_row};
use super::retention::{
    IdleCheck, RETAINED_BYTES_MAX, RETENTION_MS, SubscriberPresence, TRIM_BYTES, cleanup_timer,
};
use super::shared_frames;
use crate::messages::encode;
use crate::state::{StateError, StateView, Write};
use crate::transaction::stage_entries;

/// A change to a feed. Entries are encoded as in the staged row.
#[derive(Clone, Debug)]
pub enum FeedChange {
    /// Appends a call's entries.
    Publish(Bytes),
    /// Removes the feed, so that its subscribers get the state again.
    Remove,
    /// Removes the feed, but lets its subscribers read up to and including these entries first.
    PublishAndRemove(Bytes),
    /// Deletes more of the expired rows.
    Trim,
    /// Handles a run of the feed's timer.
    CleanUp(SubscriberPresence),
}

impl FeedChange {
    /// Gives each recipient of a shared frame its own entry, for clusters at level 11.
    pub fn without_shared_frames(mut self) -> Result<FeedChange, StateError> {
        if let FeedChange::Publish(encoded) | FeedChange::PublishAndRemove(encoded) = &mut self {
            let entries = shared_frames::separate(decode_entries(encoded)?);
            *encoded = stage_entries(&entries).value.unwrap_or_default();
        }
        Ok(self)
    }
}

/// The inputs of a change other than the rows.
#[derive(Clone, Copy, Debug)]
pub struct FeedContext<'a> {
    pub key: &'a str,
    /// The cluster time.
    pub now: u64,
    /// A random number.
    pub nonce: u32,
}

/// The effects of a change.
#[derive(Debug, Default)]
pub struct FeedUpdate {
    /// Rows to write in earlier batches. No reader sees them without `writes`.
    pub parts: Vec<Write>,
    /// Rows to write in the call's own batch.
    pub writes: Vec<Write>,
    /// Notifications to send once that batch commits.
    pub notifications: Vec<FeedNotification>,
}

/// The reason why entries cannot be stored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    #[error(
        "this object has published {} MiB of events in the last {} s, which is the limit: retry later",
        RETAINED_BYTES_MAX >> 20,
        RETENTION_MS / 1000
    )]
    Full,
    #[error(transparent)]
    State(#[from] StateError),
}

/// Returns the initial cursor of a new feed, and the writes that create it.
pub fn create(
    rules: impl Rules,
    view: &dyn StateView,
    context: FeedContext<'_>,
) -> Result<(EventId, Vec<Write>), StateError> {
    let FeedContext { key, now, .. } = context;
    if let Some(mut head) = FeedHead::read(view, key)? {
        // Rows of a removed feed remain, and its timer is deleting them.
        head.retention.is_removed = false;
        return Ok((head.last, vec![head.write(key)?]));
    }
    let first = EventId { call: 0, number: 0, word: effective_nonce(rules, context.nonce) };
    let head = Write { key: head_row(key), value: Some(encode(&first)?.into()) };
    Ok((first, vec![head, IdleCheck::new(now, false).write(key, None, now)?]))
}

/// Applies a change. No query of the object may run until the result is logged.
pub fn update(
    rules: impl Rules,
    view: &dyn StateView,
    context: FeedContext<'_>,
    change: FeedChange,
) -> Result<FeedUpdate, FeedError> {
    let context = FeedContext { nonce: effective_nonce(rules, context.nonce), ..context };
    let Some(head) = FeedHead::read(view, context.key)? else {
        let is_timer = matches!(change, FeedChange::CleanUp(_));
        let timer_removal = is_timer.then(|| cleanup_timer(context.key).write(None)).transpose()?;
        return Ok(FeedUpdate { writes: Vec::from_iter(timer_removal), ..FeedUpdate::default() });
    };
    let (end_call, update) = (head.last.call + 1, FeedUpdate::default());
    let mut writer =
        FeedWriter { view, context, head, end_call, trim_bytes: TRIM_BYTES, timer: None, update };
    match change {
        FeedChange::Publish(_) if head.retention.is_removed => return Ok(writer.update),
        FeedChange::Publish(entries) => writer.publish(entries)?,
        FeedChange::PublishAndRemove(entries) if !head.retention.is_removed => {
            writer.publish(entries)?;
            writer.remove(context.now + RETENTION_MS);
        }
        FeedChange::Remove | FeedChange::PublishAndRemove(_) => writer.remove(0),
        FeedChange::Trim => {}
        FeedChange::CleanUp(subscribers) => writer.check_subscribers(subscribers)?,
    }
    writer.finish(head)
}

/// A change in progress.
struct FeedWriter<'a> {
    view: &'a dyn StateView,
    context: FeedContext<'a>,
    head: FeedHead,
    /// The first call that this change does not trim.
    end_call: u64,
    trim_bytes: usize,
    /// Set if the timer must be written.
    timer: Option<IdleCheck>,
    update: FeedUpdate,
}

impl FeedWriter<'_> {
    fn publish(&mut self, encoded: Bytes) -> Result<(), FeedError> {
        let FeedContext { key, now, nonce, .. } = self.context;
        let (after, entries) = (self.head.last, decode_entries(&encoded)?);
        let Some(number) = (entries.len() as u32).checked_sub(1) else { return Ok(()) };
        let last = EventId { call: after.call + 1, number, word: nonce };
        let published = PublishedEntries { after, last, entries };
        // Trimming must be able to outpace publishing.
        self.trim_bytes = self.trim_bytes.max(2 * encoded.len());
        let entries_bytes = encoded.len() as u32;
        let stored = StoredCall { stored_at: now, after, last, entries_bytes, entries: encoded };
        self.head.last = last;
        self.head.retention.bytes += stored.bytes(key);
        let (parts, row) = stored.into_writes(key)?;
        self.update.parts = parts;
        self.update.writes.push(row);
        self.update.notifications.push(FeedNotification::Published(published));
        Ok(())
    }

    /// Removes the feed. Its subscribers can still read the stored calls until `purge_at`, unless that is 0.
    fn remove(&mut self, purge_at: u64) {
        self.update.writes.extend(self.head.ring_removal(self.context.key));
        // The new head follows no stored call, so every older cursor leads to a gap.
        let call = self.head.last.call + 1;
        self.head.last = EventId { call, number: 0, word: self.context.nonce };
        if self.update.notifications.is_empty() {
            // A failed call may have left parts under this number.
            self.end_call = call + 1;
        }
        let retention = &mut self.head.retention;
        retention.purge_at = purge_at;
        if purge_at == 0 {
            retention.hidden_through = call;
        }
        (retention.purge_through, retention.is_removed, retention.has_ring) = (call, true, false);
        self.timer = Some(IdleCheck::new(self.context.now, false));
        self.update.notifications.push(FeedNotification::Removed);
    }

    fn check_subscribers(&mut self, subscribers: SubscriberPresence) -> Result<(), StateError> {
        let FeedContext { key, now, .. } = self.context;
        let (check, is_idle) =
            (IdleCheck::read(self.view, key, now)?, subscribers == SubscriberPresence::None);
        if now < check.due {
            self.timer = Some(check);
        } else if is_idle && check.was_idle {
            self.remove(0);
        } else {
            self.timer = Some(IdleCheck::new(now, is_idle));
        }
        Ok(())
    }

    /// Trims the feed, and writes its head and timer. `before` is the head before the change.
    fn finish(mut self, before: FeedHead) -> Result<FeedUpdate, FeedError> {
        let FeedContext { key, now, .. } = self.context;
        let trimming = self.head.trim(self.view, key, self.end_call, self.trim_bytes, now)?;
        self.update.writes.extend(trimming.removals);
        let trim_at = trimming.next_at;
        let retention = self.head.retention;
        let has_grown = self.head.last != before.last && !retention.is_removed;
        if has_grown && retention.bytes > RETAINED_BYTES_MAX {
            return Err(FeedError::Full);
        }
        if retention.is_removed && !self.head.is_purging() {
            self.update.writes.push(Write { key: head_row(key), value: None });
            self.update.writes.push(cleanup_timer(key).write(None)?);
            return Ok(self.update);
        }
        self.update.writes.push(self.head.write(key)?);
        if self.timer.is_none() && trim_at.is_some() && !before.is_oversized() && !before.is_purging() {
            self.timer = Some(IdleCheck::read(self.view, key, now)?);
        }
        if let Some(timer) = self.timer {
            self.update.writes.push(timer.write(key, trim_at, now)?);
        }
        Ok(self.update)
    }
}

fn effective_nonce(rules: impl Rules, nonce: u32) -> u32 {
    if rules.is_enabled(Rule::EventIdByChance) { nonce } else { 0 }
}
