//! Stores the control log and votes in the node's write-ahead log.
//!
//! ```text
//! entry:  'S' 'L' 'c' 'e'  version:u8  postcard(openraft entry)
//! vote, committed, purged:  'S' 'L' 'c' 'r'  version:u8  postcard(value)
//! ```
//!
//! An entry's version is its required format level plus one, so that an older build can report that it is too
//! old. Registers always have version 2.
//!
//! openraft numbers entries from 0 and the write-ahead log numbers them from 1, so indexes are offset by one.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, RaftLogReader};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardloom_protocol::envelope::DecodeError;
use shardloom_store::wal::SalvagedWal;
use shardloom_store::{LogId as WalLog, Record, Wal};

use super::config::{Entry, LogId, TypeConfig, Vote};
use super::heartbeats::HeartbeatLedger;
use crate::ClusterError;
use crate::clock;
use crate::formats::{NewerBuildError, OutdatedSignal, highest};
use crate::slots;
use shardloom_control::level::{FormatLevel, LEVEL_MIN};

const ENTRY_MAGIC: [u8; 4] = *b"SLce";
const REGISTER_MAGIC: [u8; 4] = *b"SLcr";
/// The version at format level 1.
const VERSION: u8 = 2;
/// The maximum bytes of entries per read, unless a single entry is larger. This limits the size of an append.
const READ_BYTES_MAX: usize = 256 << 10;

/// Converts an openraft index to a write-ahead log index.
fn wal_index(index: u64) -> u64 {
    index.saturating_add(1)
}

/// openraft's log storage, backed by the write-ahead log. Clones share the log.
#[derive(Clone, Debug)]
pub struct LogStore {
    wal: Wal,
    outdated: Arc<OutdatedSignal>,
    /// Notified of this node's votes.
    ledger: Option<Arc<HeartbeatLedger>>,
}

impl LogStore {
    /// Creates a store on `wal`. Entries from a newer build are reported to `outdated_signal`.
    pub fn new(wal: Wal, outdated_signal: Arc<OutdatedSignal>) -> LogStore {
        LogStore { wal, outdated: outdated_signal, ledger: None }
    }

    /// Converts the error of a read. An entry from a newer build has its own exit code.
    pub(crate) fn read_failure(&self, error: &io::Error) -> ClusterError {
        self.outdated
            .get()
            .map_or_else(|| ClusterError::Raft { reason: error.to_string() }, ClusterError::Newer)
    }

    /// Reports each new vote to `ledger`.
    #[must_use]
    pub fn with_ledger(self, ledger: Arc<HeartbeatLedger>) -> LogStore {
        LogStore { ledger: Some(ledger), ..self }
    }

    /// Returns the last purged entry.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        self.register(slots::PURGED)
    }

    /// Durably deletes the entry at `index` and all later ones.
    pub(crate) async fn truncate_from(&self, index: u64) -> io::Result<()> {
        let record = Record::Truncate { log: WalLog::CONTROL, from: wal_index(index) };
        let ticket = self.wal.submit(vec![record]).await.map_err(storage_error)?;
        ticket.durable().await.map_err(storage_error)
    }

    fn register<T: DeserializeOwned>(&self, slot: u64) -> io::Result<Option<T>> {
        let value = self.wal.register(slot).map(|bytes| decode(REGISTER_MAGIC, &bytes)).transpose();
        value.map_err(storage_error)
    }

    async fn set<T: Serialize>(&self, slot: u64, value: &T) -> io::Result<shardloom_store::WriteTicket> {
        let record = Record::Set { slot, value: encode_register(value)? };
        self.wal.submit(vec![record]).await.map_err(storage_error)
    }

    fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(&start) => start,
            Bound::Excluded(&before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&last) => last + 1,
            Bound::Excluded(&end) => end,
            Bound::Unbounded => u64::MAX,
        };
        let wal_entries = self
            .wal
            .read(WalLog::CONTROL, wal_index(start)..wal_index(end), bytes_max)
            .map_err(storage_error)?;
        let entries = wal_entries.iter().map(|(_, bytes)| decode(ENTRY_MAGIC, bytes));
        entries.collect::<Result<_, LogDecodeError>>().map_err(|error| {
            if let LogDecodeError::Newer(newer) = &error {
                self.outdated.set(newer.clone());
            }
            storage_error(error)
        })
    }
}

/// Converts an error for openraft, which keeps only the text. The text therefore includes all causes.
pub(super) fn storage_error(error: impl std::error::Error) -> io::Error {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    io::Error::other(causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}")))
}

/// Returns the format level that an entry requires.
pub(super) fn level_of(entry: &Entry) -> FormatLevel {
    match &entry.payload {
        EntryPayload::Blank | EntryPayload::Membership(_) => LEVEL_MIN,
        EntryPayload::Normal(command) => command.level(),
    }
}

fn encode<T: Serialize>(magic: [u8; 4], version: u8, value: &T) -> io::Result<Bytes> {
    postcard::to_vec(&(magic, version, value)).map(Bytes::from).map_err(storage_error)
}

/// Encodes an entry for the write-ahead log.
pub(crate) fn encode_entry(entry: &Entry) -> io::Result<Bytes> {
    let version_offset = u8::try_from(level_of(entry).0 - 1).unwrap_or(u8::MAX);
    encode(ENTRY_MAGIC, VERSION.saturating_add(version_offset), entry)
}

/// Returns a salvaged entry of the control log, if it is intact.
pub(crate) fn salvaged_entry(wal: &SalvagedWal, index: u64) -> Option<Entry> {
    decode(ENTRY_MAGIC, &wal.entry(WalLog::CONTROL, wal_index(index))?).ok()
}

/// Encodes a vote or log position for a register.
pub(crate) fn encode_register<T: Serialize>(value: &T) -> io::Result<Bytes> {
    encode(REGISTER_MAGIC, VERSION, value)
}

/// An error decoding a control log entry or register.
#[derive(Debug, thiserror::Error)]
enum LogDecodeError {
    #[error("not a Raft log entry")]
    BadMagic,
    #[error(transparent)]
    Newer(#[from] NewerBuildError),
    #[error(
        "the Raft log has format {0}, which this build (format {VERSION}) no longer supports: create a new \
         cluster"
    )]
    Older(u8),
    #[error("cannot decode a Raft log entry")]
    Body(#[from] DecodeError),
}

fn decode<T: DeserializeOwned>(magic: [u8; 4], bytes: &[u8]) -> Result<T, LogDecodeError> {
    let body = match bytes.split_at_checked(5) {
        Some((head, _)) if head[..4] != magic => return Err(LogDecodeError::BadMagic),
        Some((head, _)) if head[4] < VERSION => return Err(LogDecodeError::Older(head[4])),
        Some((head, body)) => {
            let level = FormatLevel(1 + u32::from(head[4] - VERSION));
            if level > highest() {
                return Err(NewerBuildError { subject: "the Raft log", level: Some(level) }.into());
            }
            body
        }
        None => return Err(LogDecodeError::BadMagic),
    };
    Ok(postcard::from_bytes(body)?)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.entries(range, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start..end, READ_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.register(slots::VOTE)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.purged()?;
        let last = match (self.wal.first_index(WalLog::CONTROL), self.wal.last_index(WalLog::CONTROL)) {
            (Some(_), Some(last)) => self.entries(last - 1..last, usize::MAX)?.pop(),
            _ => None,
        };
        let last_log_id = last.map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(ledger) = &self.ledger {
            ledger.vote(vote.leader_id().term, vote.leader_id().node_id, clock::now);
        }
        self.set(slots::VOTE, vote).await?.durable().await.map_err(storage_error)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // This only saves work after a restart, so it need not be durable.
        self.set(slots::COMMITTED, &committed).await.map(|_| ())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.register::<Option<LogId>>(slots::COMMITTED)?.flatten())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        for entry in entries {
            let index = wal_index(entry.log_id.index);
            let payload = encode_entry(&entry)?;
            records.push(Record::Append { log: WalLog::CONTROL, index, payload });
        }
        // Entries are small and essential: a full disk must not prevent its shards from moving.
        let ticket = self.wal.submit_on_reserve(records).await.map_err(storage_error)?;
        // openraft sends entries to the followers as soon as this returns, so wait for the disk. Otherwise a
        // leader with a stalled disk would keep sending heartbeats. And a leader that crashed and was rolled
        // back to release 0.2.0, which resumes its term, could reuse the ids of entries that followers have.
        ticket.durable().await.map_err(storage_error)?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.truncate_from(last_log_id.next_index()).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let records = vec![
            Record::Set { slot: slots::PURGED, value: encode_register(&log_id)? },
            Record::Purge { log: WalLog::CONTROL, upto: wal_index(log_id.index) },
        ];
        self.wal.submit(records).await.map(|_| ()).map_err(storage_error)
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorageExt;

    use shardloom_control::operations::RaiseLevel;
    use shardloom_sharding::ids::NodeId;
    use shardloom_store::WalOptions;

    use super::*;
    use crate::raft::log_id;
    use shardloom_control::ControlCommand;
    use shardloom_control::level::LEVEL;

    fn entry(level: FormatLevel) -> Entry {
        let raise = ControlCommand::RaiseLevel(RaiseLevel { level, proven: vec![NodeId(1)] });
        Entry { log_id: log_id(1, NodeId(1), 7), payload: EntryPayload::Normal(raise) }
    }

    #[tokio::test]
    async fn truncation_keeps_the_given_entry() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, _) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let mut log = LogStore::new(wal.clone(), Arc::default());
        let id = |index| log_id(1, NodeId(1), index);
        let entries = [0, 1, 2].map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank });
        log.blocking_append(entries).await.unwrap();
        for last in [Some(id(1)), Some(id(0)), None] {
            log.truncate_after(last).await.unwrap();
            assert_eq!(log.get_log_state().await.unwrap().last_log_id, last);
        }
        wal.close().unwrap();
    }

    #[test]
    fn rejects_entry_from_newer_level() {
        let bytes = encode_entry(&entry(FormatLevel(2))).unwrap();
        assert_eq!(bytes[4], VERSION + 1);
        assert_eq!(decode::<Entry>(ENTRY_MAGIC, &bytes).unwrap(), entry(FormatLevel(2)));
        let newer_level = FormatLevel(LEVEL.0 + 1);
        let bytes = encode_entry(&entry(newer_level)).unwrap();
        let newer_result = decode::<Entry>(ENTRY_MAGIC, &bytes);
        let newer = NewerBuildError { subject: "the Raft log", level: Some(newer_level) };
        assert!(matches!(newer_result, Err(LogDecodeError::Newer(found)) if found == newer));
        let damaged_result = decode::<Entry>(ENTRY_MAGIC, b"SLce\x02\xff");
        assert!(matches!(damaged_result, Err(LogDecodeError::Body(_))), "damage is no newer build");
        assert!(matches!(decode::<Entry>(ENTRY_MAGIC, b"SLce\x01"), Err(LogDecodeError::Older(1))));
    }
}
