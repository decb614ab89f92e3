//! Test helpers for logs and directories.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Once;

use bytes::Bytes;
use shardloom_store::{LogId, Record, RecoveryReport, Wal, WalError, WalOptions};

/// Suppresses the output of panics in sled, which often panics on damaged data. Those panics are caught.
/// Panics in concurrent tests are still printed.
pub(crate) fn silence_sled() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !panic.location().is_some_and(|location| location.file().contains("/sled-")) {
                hook(panic);
            }
        }));
    });
}

/// Returns the smallest limits that the log allows.
pub(crate) fn small_options() -> WalOptions {
    WalOptions { segment_bytes: 64 << 10, queue_bytes_max: 16 << 10, cache_bytes_max: 2 << 10 }
}

pub(crate) fn open(dir: &Path) -> (Wal, RecoveryReport) {
    Wal::open(dir, small_options()).unwrap()
}

pub(crate) fn append(log: u64, index: u64, payload: impl Into<Bytes>) -> Record {
    Record::Append { log: LogId(log), index, payload: payload.into() }
}

pub(crate) fn set(slot: u64, value: impl Into<Bytes>) -> Record {
    Record::Set { slot, value: value.into() }
}

/// Everything that a reader can see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WalContent {
    /// The last purged index and the entries of each log.
    pub(crate) logs: BTreeMap<u64, (u64, Vec<Bytes>)>,
    pub(crate) registers: BTreeMap<u64, Bytes>,
}

pub(crate) fn content(wal: &Wal) -> Result<WalContent, WalError> {
    let mut content = WalContent::default();
    for log in wal.logs() {
        let entries = wal.read(log, 0..u64::MAX, usize::MAX)?;
        let base = wal.purged_index(log).unwrap_or(0);
        let indices: Vec<_> = entries.iter().map(|(index, _)| *index).collect();
        let expected: Vec<_> = (base + 1..=wal.last_index(log).unwrap_or(0)).collect();
        assert_eq!(indices, expected, "log {log}");
        assert_eq!(wal.first_index(log), expected.first().copied());
        content.logs.insert(log.0, (base, entries.into_iter().map(|(_, payload)| payload).collect()));
    }
    content.registers = wal.registers(0..u64::MAX).into_iter().collect();
    Ok(content)
}

/// The files of a directory and their contents, standing in for a disk image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DiskImage(pub(crate) BTreeMap<String, Vec<u8>>);

impl DiskImage {
    pub(crate) fn capture(dir: &Path) -> DiskImage {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            match fs::read(entry.path()) {
                Ok(bytes) => drop(files.insert(entry.file_name().into_string().unwrap(), bytes)),
                // An open log may delete old segments at any time.
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}"),
            }
        }
        DiskImage(files)
    }

    pub(crate) fn restore(&self, dir: &Path) {
        let _ = fs::remove_dir_all(dir);
        fs::create_dir_all(dir).unwrap();
        for (name, bytes) in &self.0 {
            fs::write(dir.join(name), bytes).unwrap();
        }
    }

    /// Returns the newest segment.
    pub(crate) fn last_segment(&mut self) -> &mut Vec<u8> {
        self.0.iter_mut().rfind(|(name, _)| name.ends_with(".wal")).unwrap().1
    }
}

/// Returns the start and end offsets of a segment's batches, following the documented format.
pub(crate) fn batches(segment: &[u8]) -> Vec<(usize, usize)> {
    let (mut offset, mut frames) = (4096, Vec::new());
    while segment.len() >= offset + 32 && &segment[offset..offset + 3] == b"SLb" {
        let body = u32::from_le_bytes(segment[offset + 16..offset + 20].try_into().unwrap()) as usize;
        frames.push((offset, offset + 32 + body));
        offset += 32 + body;
    }
    frames
}

pub(crate) fn segment_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries.filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    files.sort();
    files
}
