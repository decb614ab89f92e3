//! Changes to the current copies of shard states. There is one writer at a time.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::MutexGuard;
use shardloom_sharding::ids::Position;
use shardloom_store::state::Transaction;

use super::db::{CurrentCopy, StateDb};
use super::error::StateError;
use super::fold::Fold;
use super::keys::{self, StateCopy};
use super::limits::REQUESTS_STORED_BYTES_MAX;
use super::meta::{self, ShardMeta, StoredReply};

/// A transaction over copies, which must be written in order.
#[derive(Debug)]
pub(super) struct DbWriter<'a> {
    db: &'a StateDb,
    pub(super) transaction: Transaction,
    written: Vec<CurrentCopy>,
    _lock: MutexGuard<'a, ()>,
}

/// The pages of replies to store, by slot.
pub(super) type ReplyPages = BTreeMap<u8, Vec<StoredReply>>;

impl<'a> DbWriter<'a> {
    /// Waits for the previous writer. Until this one is dropped, no other changes a current copy's contents.
    pub(super) fn begin(db: &'a StateDb) -> DbWriter<'a> {
        DbWriter { db, _lock: db.writer_lock.lock(), transaction: db.store.begin(), written: Vec::new() }
    }

    /// Writes the effect of the entries that follow `base`. `partial_page` holds the replies that precede
    /// those of the fold in their page.
    pub(super) fn write(
        &mut self,
        base: &CurrentCopy,
        fold: Fold,
        partial_page: Vec<StoredReply>,
    ) -> Result<(), StateError> {
        let Fold { meta, mut requests, values, replies, .. } = fold;
        requests.shrink_to_bytes(REQUESTS_STORED_BYTES_MAX);
        let requests = meta::encode_requests(meta.applied.position, &requests);
        self.transaction.write(base.copy.group(), keys::REQUESTS, Some(requests))?;
        let mut pages = ReplyPages::new();
        for reply in partial_page.into_iter().chain(replies.into_values()) {
            pages.entry(meta::slot(meta::page(reply.ordinal))).or_default().push(reply);
        }
        self.write_replies(base.copy, pages)?;
        self.write_values(base.copy, values)?;
        let growth = meta.total_bytes() as i64 - base.meta.total_bytes() as i64;
        self.transaction.record_growth(base.copy.group(), growth);
        self.write_meta(base.copy, meta)
    }

    fn write_replies(&mut self, copy: StateCopy, pages: ReplyPages) -> Result<(), StateError> {
        for (slot, page) in pages {
            let value = (!page.is_empty()).then(|| meta::encode_page(&page));
            self.transaction.write(copy.group(), &[keys::REPLIES, slot], value)?;
        }
        Ok(())
    }

    /// Writes values by their [`keys::state_key`].
    pub(super) fn write_values(
        &mut self,
        copy: StateCopy,
        values: BTreeMap<Bytes, Option<Bytes>>,
    ) -> Result<(), StateError> {
        for (key, value) in values {
            self.transaction.write(copy.group(), &keys::value_key(&key), value)?;
        }
        Ok(())
    }

    pub(super) fn write_meta(&mut self, copy: StateCopy, meta: ShardMeta) -> Result<(), StateError> {
        self.transaction.write(copy.group(), keys::META, Some(meta.encode()))?;
        self.written.push(CurrentCopy { copy, meta });
        Ok(())
    }

    /// Deletes the stored replies of the entries up to `last`.
    pub(super) fn forget_replies(&mut self, copy: StateCopy, last: Position) -> Result<(), StateError> {
        let (mut pages, mut changed_slots) = (ReplyPages::new(), Vec::new());
        for reply in self.db.replies(copy)? {
            let slot = meta::slot(meta::page(reply.ordinal));
            let page = pages.entry(slot).or_default();
            if reply.position > last { page.push(reply) } else { changed_slots.push(slot) }
        }
        pages.retain(|slot, _| changed_slots.contains(slot));
        self.write_replies(copy, pages)
    }

    /// Makes the changes durable and visible. After a retryable error, nothing has changed.
    pub(super) fn commit(self) -> Result<(), StateError> {
        self.transaction.commit()?;
        self.db.record_commit(self.written);
        Ok(())
    }
}
