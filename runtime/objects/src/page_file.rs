//! Reads and writes the [pages](crate::sql_pages) of an object's database through a call's transaction.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::call::ImportResult;
use crate::key_layout::KeySpace;
use crate::limits::{BATCH_BYTES_MAX, Rejection};
use crate::sql_pages::{HEAD_KEY, Head, PAGE_BYTES, PAGE_KEY_BYTES, Page, decode_into, key_space, page_key};
use crate::state::StateError;
use crate::transaction::Transaction;

/// The limit on buffered pages, as a multiple of the highest `batch_bytes`. A statement may still free pages
/// that it has written.
const PENDING_FACTOR: u64 = 2;

/// The file as one call sees it. Writes are buffered until [`PageFile::flush`].
#[derive(Debug)]
pub struct PageFile {
    space: KeySpace,
    /// The head in the call's transaction.
    stored: Option<Head>,
    head: Head,
    /// The rows that differ from those in the transaction. `None` is a page of zeros.
    pending: BTreeMap<u32, Option<Bytes>>,
    pending_bytes: u64,
    /// Whether the next flush may exceed the quotas. It never applies to a new database.
    pub is_quota_exempt: bool,
}

impl PageFile {
    /// Opens the file of the call's object.
    pub fn open(transaction: &Transaction) -> ImportResult<PageFile> {
        if !transaction.view.is_object() {
            let message = "SQL requires object scope, but this workload uses shard scope: set \
                           `state_scope = \"object\"` in shardloom.toml, or deploy with `--state-scope object`";
            return Ok(Err(Rejection::Invalid(message.into())));
        }
        let space = key_space();
        let stored = transaction.get(&space, HEAD_KEY)?.map(|row| Head::decode(&row)).transpose()?;
        let head = stored.clone().unwrap_or(Head::EMPTY);
        Ok(Ok(PageFile {
            space,
            stored,
            head,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            is_quota_exempt: false,
        }))
    }

    /// Returns the stamp that identifies the contents, or `None` if there is no file or it has buffered
    /// writes.
    pub fn stamp(&self) -> Option<u128> {
        self.stored.as_ref().filter(|_| !self.has_changes()).map(|head| head.stamp)
    }

    pub fn page_count(&self) -> u32 {
        self.head.page_count
    }

    pub fn has_changes(&self) -> bool {
        !self.pending.is_empty() || self.head != *self.stored.as_ref().unwrap_or(&Head::EMPTY)
    }

    pub fn read(&self, transaction: &Transaction, number: u32, page: &mut Page) -> Result<(), StateError> {
        let row = match self.pending.get(&number) {
            Some(row) => row.clone(),
            None => self.stored_row(transaction, number)?,
        };
        decode_into(&self.head, number, row.as_deref(), page)
    }

    pub fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// Returns whether [`PageFile::read_stored`] returns the page's current contents.
    pub fn is_stored(&self, number: u32) -> bool {
        number > 1 && !self.pending.contains_key(&number)
    }

    /// Reads a page as of the last flush.
    pub fn read_stored(
        &self,
        transaction: &Transaction,
        number: u32,
        page: &mut Page,
    ) -> Result<(), StateError> {
        decode_into(&self.head, number, self.stored_row(transaction, number)?.as_deref(), page)
    }

    /// Drops the buffered writes.
    pub fn discard(&mut self) {
        self.head = self.stored.clone().unwrap_or(Head::EMPTY);
        self.pending.clear();
        self.pending_bytes = 0;
    }

    /// Buffers a page, and extends the file to include it. After a rejection, the writes must be discarded.
    pub fn write(&mut self, transaction: &Transaction, number: u32, page: &Page) -> ImportResult<()> {
        let row = self.head.add_page(number, page);
        self.buffer(transaction, number, row)
    }

    /// Shortens the file. After a rejection, the writes must be discarded.
    pub fn truncate(&mut self, transaction: &Transaction, page_count: u32) -> ImportResult<()> {
        while self.head.page_count > page_count {
            if let Err(rejection) = self.write(transaction, self.head.page_count, &[0; PAGE_BYTES])? {
                return Ok(Err(rejection));
            }
            self.head.page_count -= 1;
        }
        Ok(Ok(()))
    }

    /// Moves all buffered writes into the transaction, or none of them. `stamp` must never have been used.
    /// After a rejection, the writes must be discarded.
    pub fn flush(&mut self, transaction: &mut Transaction, stamp: u128) -> ImportResult<()> {
        if !self.has_changes() {
            return Ok(Ok(()));
        }
        let head = Head { stamp, ..self.head.clone() };
        let pages = self.pending.iter().map(|(number, row)| (page_key(*number).to_vec(), row.clone()));
        let mut rows: Vec<_> = pages.chain([(HEAD_KEY.to_vec(), Some(head.encode()))]).collect();
        // Removals go first, because they reduce the size of the batch.
        rows.sort_by_key(|(_, row)| row.is_some());
        let result =
            transaction.set_pages(&self.space, rows, self.is_quota_exempt && self.stored.is_some())?;
        if result.is_ok() {
            self.stored = Some(head);
            self.discard();
        }
        Ok(result)
    }

    fn stored_row(&self, transaction: &Transaction, number: u32) -> Result<Option<Bytes>, StateError> {
        match &self.stored {
            Some(head) if number <= head.page_count => transaction.get(&self.space, &page_key(number)),
            _ => Ok(None),
        }
    }

    fn buffer(&mut self, transaction: &Transaction, number: u32, row: Option<Bytes>) -> ImportResult<()> {
        let size = |row: &Option<Bytes>| (PAGE_KEY_BYTES + row.as_ref().map_or(0, Bytes::len)) as u64;
        self.pending_bytes -= self.pending.remove(&number).as_ref().map_or(0, size);
        // A rollback writes the old pages again, and must leave nothing to commit.
        if row == self.stored_row(transaction, number)? {
            return Ok(Ok(()));
        }
        self.pending_bytes += size(&row);
        self.pending.insert(number, row);
        let limits = transaction.limits;
        let fits = self.pending_bytes <= PENDING_FACTOR * limits.batch_bytes.max(BATCH_BYTES_MAX);
        Ok(if fits { Ok(()) } else { Err(limits.batch_too_large(self.pending_bytes)) })
    }
}
