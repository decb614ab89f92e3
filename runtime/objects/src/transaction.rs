//! One call's view of the state: the state as it was when the call began, with the call's own writes applied.
//!
//! A call's changes persist only if it replies. The limits on its changes also bound its memory use. Repeated
//! writes to one key count once.
//!
//! The functions here fail if the state cannot be read, which aborts the call. A rejected operation changes
//! nothing, and the call continues. Timers, messages and other imports are in [`call`](crate::call).

#[cfg(test)]
mod model;
mod quotas;
#[cfg(test)]
mod scan_model;

use self::quotas::QuotaUsage;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_protocol::batch::large_row_bytes;
use shardloom_protocol::live::FeedEntry;

use crate::expiry::ttl_row;
use crate::key_layout::KeySpace;
use crate::limits::{ENTRY_BYTES_MAX, KEY_BYTES_MAX, Rejection, WriteLimits};
use crate::rows::{EVENTS, next_key};
use crate::scan::{PageBuilder, ScanMode, ScanPage};
use crate::sockets::NewSocket;
use crate::sql_pages::HEAD_KEY;
use crate::state::{StateError, StateView, Write};

/// The buffered changes of a running call.
pub struct Transaction {
    pub(crate) view: Arc<dyn StateView>,
    pub(crate) limits: WriteLimits,
    /// Whether the changes are subject to the size limit of a log entry.
    pub(crate) is_logged: bool,
    changes: BTreeMap<Bytes, PendingChange>,
    /// The expiry times of the values that the call wrote, by key.
    expires: BTreeMap<Bytes, u64>,
    /// Bytes of keys and values of all changes.
    batch_bytes: u64,
    /// The part of `batch_bytes` that belongs to writes rather than removals.
    set_bytes: u64,
    /// The part of `batch_bytes` that must fit in one log entry: keys, timers and messages.
    entry_bytes: u64,
    quota: QuotaUsage,
    /// Writes and removals so far, including repeated ones.
    writes: u64,
    /// The number of messages sent.
    pub(crate) sent: u32,
    /// The size of those that are large rows, which `entry_bytes` omits.
    pub(crate) large_rows_bytes: usize,
    /// The feed entries published. `entries_bytes` is their size.
    pub(crate) entries: Vec<FeedEntry>,
    pub(crate) entries_bytes: usize,
    pub(crate) has_stranded_socket: bool,
    /// The key and socket, if the call is a connect hook.
    pub(crate) connecting: Option<Box<(String, NewSocket)>>,
    /// The number of `changes` that belong to the SQL database.
    page_rows: usize,
    /// Whether the call is in the middle of an SQL transaction, and so must not commit.
    pub has_open_sql_transaction: bool,
}

/// The final change to a key.
#[derive(Clone, Debug)]
struct PendingChange {
    /// `None` removes the key.
    value: Option<Bytes>,
    /// The sequence number of the write within the call, starting at 1.
    stamp: u64,
    /// The size of the row that it replaces. Read only when the quota is nearly used up.
    replaced_bytes: Option<u64>,
    kind: ChangeKind,
}

/// Whether a changed row may be split into parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    /// A guest's value, which may be split.
    Value,
    /// A timer or a message, which must be a single row.
    SingleRow,
    /// A row of the SQL database, which may be split. Pages do not count towards `changes`.
    Page,
    /// The head of the SQL database. It follows its pages, and the quotas are checked only then.
    Head { is_quota_exempt: bool },
}

impl Transaction {
    pub fn new(view: Arc<dyn StateView>, limits: WriteLimits) -> Transaction {
        Transaction {
            view,
            limits,
            is_logged: true,
            changes: BTreeMap::new(),
            expires: BTreeMap::new(),
            batch_bytes: 0,
            set_bytes: 0,
            entry_bytes: 0,
            quota: QuotaUsage::default(),
            writes: 0,
            sent: 0,
            large_rows_bytes: 0,
            entries: Vec::new(),
            entries_bytes: 0,
            has_stranded_socket: false,
            connecting: None,
            page_rows: 0,
            has_open_sql_transaction: false,
        }
    }

    /// Creates a transaction on a local copy of the state. Its changes may have any size, so they cannot be
    /// logged.
    pub fn unlimited(view: Arc<dyn StateView>) -> Transaction {
        // Small enough that sums do not overflow.
        let limits = WriteLimits { batch_bytes: 1 << 60, state_bytes: 1 << 62, ..WriteLimits::default() };
        Transaction { is_logged: false, ..Transaction::new(view, limits) }
    }

    /// Returns a transaction with the same state and limits, and without changes.
    fn without_changes(&self) -> Transaction {
        Transaction { is_logged: self.is_logged, ..Transaction::new(Arc::clone(&self.view), self.limits) }
    }

    pub fn limits(&self) -> WriteLimits {
        self.limits
    }

    /// Moves the transaction out, and leaves one without changes.
    pub fn take(&mut self) -> Transaction {
        let empty = self.without_changes();
        std::mem::replace(self, empty)
    }

    /// Drops the guest's changes so far. The socket of a connect hook stays registered.
    pub fn discard(&mut self) -> Result<Result<(), Rejection>, StateError> {
        self.view.reserve(0);
        // Stamps must not repeat, or a compare-and-swap from before would succeed.
        let fresh = Transaction { writes: self.writes, ..self.without_changes() };
        match std::mem::replace(self, fresh).connecting {
            Some(connecting) => self.connect_socket(&connecting.0, connecting.1),
            None => Ok(Ok(())),
        }
    }

    /// Returns a key's current value, including the call's own writes.
    pub fn get(&self, space: &KeySpace, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        // A key that could not have been written is not looked up.
        if key.len() as u64 > u64::from(KEY_BYTES_MAX) {
            return Ok(None);
        }
        let key = space.key(key);
        match self.changes.get(&key) {
            Some(change) => Ok(change.value.clone()),
            None => self.view.get(&key),
        }
    }

    /// Returns the sequence number of the call's last write to a key, or 0 if the call has not changed it.
    pub fn stamp(&self, space: &KeySpace, key: &[u8]) -> u64 {
        self.changes.get(&space.key(key)).map_or(0, |change| change.stamp)
    }

    /// Sets a value. A rejected write changes nothing.
    pub fn set(
        &mut self,
        space: &KeySpace,
        key: &[u8],
        value: Vec<u8>,
    ) -> Result<Result<(), Rejection>, StateError> {
        self.change(space, key, Some(Bytes::from(value)))
    }

    /// Sets a value that expires at `time`, in Unix milliseconds.
    pub(crate) fn set_until(
        &mut self,
        space: &KeySpace,
        key: &[u8],
        value: Vec<u8>,
        time: u64,
    ) -> Result<Result<(), Rejection>, StateError> {
        let result = self.set(space, key, value)?;
        if result.is_ok() {
            self.expires.insert(space.key(key), time);
        }
        Ok(result)
    }

    /// Sets the row of a timer or message. `body` is the guest's part of `value`, to which `value_bytes`
    /// applies.
    pub(crate) fn set_record(
        &mut self,
        space: &KeySpace,
        key: &[u8],
        value: Vec<u8>,
        body: &[u8],
    ) -> Result<Result<(), Rejection>, StateError> {
        if let Err(rejection) = self.limits.check_sizes(&[], body) {
            return Ok(Err(rejection));
        }
        self.replace(space, key, Some(Bytes::from(value)), ChangeKind::SingleRow)
    }

    /// Returns the size of the changes, which `batch_bytes` limits.
    pub fn batch_bytes(&self) -> u64 {
        self.batch_bytes
    }

    /// Sets or removes rows of the SQL database, ending with its head. If one is rejected, none of them
    /// changes.
    pub(crate) fn set_pages(
        &mut self,
        space: &KeySpace,
        rows: Vec<(Vec<u8>, Option<Bytes>)>,
        is_quota_exempt: bool,
    ) -> Result<Result<(), Rejection>, StateError> {
        let totals = (self.batch_bytes, self.set_bytes, self.page_rows);
        let mut undo_log = Vec::with_capacity(rows.len());
        for (key, value) in rows {
            let row = space.key(&key);
            undo_log.push((self.changes.get(&row).cloned(), row));
            let kind = if key == HEAD_KEY { ChangeKind::Head { is_quota_exempt } } else { ChangeKind::Page };
            let Err(rejection) = self.replace(space, &key, value, kind)? else { continue };
            for (change, row) in undo_log {
                match change {
                    Some(change) => self.changes.insert(row, change),
                    None => self.changes.remove(&row),
                };
            }
            (self.batch_bytes, self.set_bytes, self.page_rows) = totals;

            return Ok(Err(rejection));
        }
        Ok(Ok(()))
    }

    /// Removes a value. A rejected removal changes nothing.
    pub fn delete(&mut self, space: &KeySpace, key: &[u8]) -> Result<Result<(), Rejection>, StateError> {
        self.change(space, key, None)
    }

    fn change(
        &mut self,
        space: &KeySpace,
        key: &[u8],
        value: Option<Bytes>,
    ) -> Result<Result<(), Rejection>, StateError> {
        if let Err(rejection) = self.limits.check_sizes(key, value.as_deref().unwrap_or_default()) {
            return Ok(Err(rejection));
        }
        self.replace(space, key, value, ChangeKind::Value)
    }

    /// Applies a change whose key and value sizes are already checked, subject to the per-call limits and the
    /// quota.
    fn replace(
        &mut self,
        space: &KeySpace,
        key: &[u8],
        value: Option<Bytes>,
        kind: ChangeKind,
    ) -> Result<Result<(), Rejection>, StateError> {
        let key = space.key(key);
        let previous_change = self.changes.get(&key);
        let replaced_bytes = previous_change.and_then(|change| change.replaced_bytes);
        let is_new = previous_change.is_none();
        let is_page = matches!(kind, ChangeKind::Page | ChangeKind::Head { .. });
        if is_new && !is_page && self.changes.len() - self.page_rows >= self.limits.changes as usize {
            let message =
                format!("this call changes too many rows; the `changes` limit is {}", self.limits.changes);
            return Ok(Err(Rejection::TooLarge(message)));
        }
        let row_bytes = |value: &Option<Bytes>| (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
        let set_bytes = |value: &Option<Bytes>| if value.is_some() { row_bytes(value) } else { 0 };
        let batch_bytes = self.batch_bytes - previous_change.map_or(0, |change| row_bytes(&change.value))
            + row_bytes(&value);
        if batch_bytes > self.limits.batch_bytes_with_keys() {
            return Ok(Err(self.limits.batch_too_large(batch_bytes)));
        }
        let entry_bytes = |value: &Option<Bytes>, kind| match kind {
            ChangeKind::Value => key.len() as u64,
            ChangeKind::Page | ChangeKind::Head { .. } => 0,
            ChangeKind::SingleRow => row_bytes(value) - large_row_bytes(&key, value.as_ref()) as u64,
        };
        let entry_bytes = self.entry_bytes
            - previous_change.map_or(0, |change| entry_bytes(&change.value, change.kind))
            + entry_bytes(&value, kind);
        if self.is_logged && entry_bytes > ENTRY_BYTES_MAX {
            let message = format!(
                "this call's row keys, timers and messages total {entry_bytes} bytes; the limit is {}",
                ENTRY_BYTES_MAX
            );
            return Ok(Err(Rejection::TooLarge(message)));
        }
        let set_bytes =
            self.set_bytes - previous_change.map_or(0, |change| set_bytes(&change.value)) + set_bytes(&value);
        if let Err(rejection) = self.charge_quotas(&key, value.as_deref(), kind, set_bytes)? {
            return Ok(Err(rejection));
        }
        self.batch_bytes = batch_bytes;
        self.set_bytes = set_bytes;
        self.entry_bytes = entry_bytes;
        self.writes += 1;
        self.page_rows += usize::from(is_new && is_page);
        self.expires.remove(&key);
        self.changes.insert(key, PendingChange { value, stamp: self.writes, replaced_bytes, kind });
        Ok(Ok(()))
    }

    /// Reads up to `rows_max` rows in `start..end`, in order, including the call's own writes.
    pub fn scan(
        &self,
        space: &KeySpace,
        start: &[u8],
        end: Option<&[u8]>,
        rows_max: usize,
    ) -> Result<ScanPage, StateError> {
        self.scan_by(ScanMode::Forward, space, start, end, rows_max)
    }

    /// Like [`Transaction::scan`], but starts at the last row of the range, and reads in descending order.
    pub fn scan_reverse(
        &self,
        space: &KeySpace,
        start: &[u8],
        end: Option<&[u8]>,
        rows_max: usize,
    ) -> Result<ScanPage, StateError> {
        self.scan_by(ScanMode::Reverse, space, start, end, rows_max)
    }

    /// Like [`Transaction::scan`], for keys only. Values may be omitted.
    pub(crate) fn scan_keys(
        &self,
        space: &KeySpace,
        start: &[u8],
        rows_max: usize,
    ) -> Result<ScanPage, StateError> {
        self.scan_by(ScanMode::Keys, space, start, None, rows_max)
    }

    fn scan_by(
        &self,
        mode: ScanMode,
        space: &KeySpace,
        start: &[u8],
        end: Option<&[u8]>,
        rows_max: usize,
    ) -> Result<ScanPage, StateError> {
        let mut unread = space.key(start)..end.map_or_else(|| space.end(), |end| space.key(end));
        let mut builder = PageBuilder::new(mode, rows_max);
        loop {
            let Some((rows, bytes)) = builder.remaining() else { return Ok(builder.finish(space, false)) };
            if unread.is_empty() {
                return Ok(builder.finish(space, true));
            }
            let stored_rows = mode.read(&*self.view, &unread.start, Some(&unread.end), rows, bytes)?;
            let stored_bytes: usize = stored_rows.iter().map(|(key, value)| key.len() + value.len()).sum();
            // A full read covers the keys up to its last row. Any other read covers the rest of the range.
            let last = stored_rows.last().filter(|_| stored_rows.len() >= rows || stored_bytes >= bytes);
            let to_row = |(key, change): (&Bytes, &PendingChange)| (key.clone(), change.value.clone());
            if mode == ScanMode::Reverse {
                let boundary = last.map_or(&unread.start, |(key, _)| key).clone();
                builder
                    .merge(stored_rows, self.changes.range(boundary.clone()..unread.end).rev().map(to_row));
                unread.end = boundary;
            } else {
                let boundary = last.map_or_else(|| unread.end.clone(), |(key, _)| next_key(key));
                builder.merge(stored_rows, self.changes.range(unread.start..boundary.clone()).map(to_row));
                unread.start = boundary;
            }
        }
    }

    /// Whether the call has changed nothing.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.entries.is_empty()
    }

    /// Returns the call's changes, sorted by key.
    pub fn into_writes(self) -> Vec<Write> {
        let write = |(key, change): (Bytes, PendingChange)| Write { key, value: change.value };
        let mut writes: Vec<Write> = self.changes.into_iter().map(write).collect();
        if !self.expires.is_empty() || !self.entries.is_empty() {
            writes.extend((!self.entries.is_empty()).then(|| stage_entries(&self.entries)));
            let time = |time: u64| Some(Bytes::copy_from_slice(&time.to_be_bytes()));
            let expires = self.expires.iter();
            writes.extend(expires.map(|(key, expiry)| Write { key: ttl_row(key), value: time(*expiry) }));
            writes.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        }
        writes
    }
}

/// Returns the [staged](crate::feed) row that publishes these entries.
pub fn stage_entries(entries: &[FeedEntry]) -> Write {
    let entries = postcard::to_vec(entries).expect("feed entries are serializable");
    Write { key: Bytes::from_static(&EVENTS), value: Some(entries.into()) }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("changes", &self.changes.len())
            .field("batch_bytes", &self.batch_bytes)
            .finish_non_exhaustive()
    }
}
