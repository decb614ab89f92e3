//! Segments of the write-ahead log. A log that opens can be read whole, and opens again with the same
//! entries. A log that does not open is left unchanged.
//!
//! A fuzzer cannot guess checksums, so the input describes a segment, and this module writes it in the
//! format of `store/src/wal/format.rs`. The input is a list of five-byte commands:
//!
//! | first byte | meaning of the other four |
//! |---|---|
//! | [`END_BATCH`] | the batch's record count, as its difference from the true count |
//! | [`OVERWRITE`] | an offset (two bytes) and two bytes to write there, after all checksums are computed |
//! | any other | a record of that kind: its log, its index (two bytes) and its payload's length |
//!
//! Indexes are short because recovery keeps a slot in memory for each index in a gap.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use shardloom_store::{LogId, Wal, WalOptions};

const END_BATCH: u8 = 0;
const OVERWRITE: u8 = 9;
const SEGMENT_BYTES: usize = 64 << 10;
const FRAMES_START: usize = 4096;
const DISK: u64 = 7;
const SEGMENT: u32 = 1;

pub(crate) fn run(input: &[u8]) -> bool {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join(format!("{SEGMENT:08x}.wal"));
    let bytes = segment(input);
    fs::write(&file, &bytes).expect("the segment is written");
    let entries = read(directory.path());
    match entries {
        Some(_) => assert_eq!(read(directory.path()), entries),
        None => assert!(fs::read(&file).is_ok_and(|after| after == bytes), "a damaged log was changed"),
    }
    entries.is_some_and(|entries| !entries.is_empty())
}

fn read(directory: &Path) -> Option<Vec<(u64, Bytes)>> {
    let options =
        WalOptions { segment_bytes: SEGMENT_BYTES as u64, queue_bytes_max: 4096, ..WalOptions::default() };
    let (wal, _) = Wal::open(directory, options).ok()?;
    let entries = |log| wal.read(LogId(log), 0..u64::MAX, usize::MAX).expect("an open log is readable");
    Some((0..=u64::from(u8::MAX)).flat_map(entries).collect())
}

fn segment(input: &[u8]) -> Vec<u8> {
    let mut bytes = header();
    let (mut body, mut records, mut sequence) = (Vec::new(), 0_u32, 1);
    let commands = input.as_chunks::<5>().0;
    for &[kind, a, b, c, d] in commands {
        match kind {
            END_BATCH => {
                let count = records.wrapping_add(u32::from_le_bytes([a, b, c, d]));
                append_batch(&mut bytes, sequence, count, std::mem::take(&mut body));
                (records, sequence) = (0, sequence + 1);
            }
            OVERWRITE => {}
            _ => {
                let (log, index) = (u64::from(a), u64::from(u16::from_le_bytes([b, c])));
                let head =
                    [&u32::from(d).to_le_bytes()[..], &[kind], &log.to_le_bytes(), &index.to_le_bytes()];
                let record = [head.concat(), vec![b; d.into()]].concat();
                body.extend(crc32fast::hash(&record).to_le_bytes().iter().chain(&record));
                records += 1;
            }
        }
    }
    bytes.resize(SEGMENT_BYTES, 0);
    for &[_, a, b, c, d] in commands.iter().filter(|command| command[0] == OVERWRITE) {
        let offset = usize::from(u16::from_le_bytes([a, b])).min(SEGMENT_BYTES - 2);
        bytes[offset..offset + 2].copy_from_slice(&[c, d]);
    }
    bytes
}

fn header() -> Vec<u8> {
    let version = b"SLOOMWAL\x01\0\0\0";
    let number = SEGMENT.to_le_bytes();
    let rest = [DISK, SEGMENT_BYTES as u64, 1, 0, 0].map(u64::to_le_bytes).concat();
    let crc = |bytes: &[u8]| crc32fast::hash(bytes).to_le_bytes();
    let mut page =
        [&version[..], &crc(version), &number, &crc(&[&number, &rest[..]].concat()), &rest].concat();
    page.resize(FRAMES_START, 0);
    page
}

fn append_batch(segment: &mut Vec<u8>, sequence: u64, records: u32, mut body: Vec<u8>) {
    body.resize(body.len().next_multiple_of(8), 0);
    let location = [&DISK.to_le_bytes()[..], &SEGMENT.to_le_bytes(), &(segment.len() as u64).to_le_bytes()];
    let crc = |bytes: &[u8]| crc32fast::hash(&[&location.concat(), bytes].concat());
    let words = [body.len() as u32, records, crc(&body), 0].map(u32::to_le_bytes).concat();
    let head = [&sequence.to_le_bytes(), &words[..]].concat();
    let frame = [&b"SLb\x01"[..], &crc(&head).to_le_bytes(), &head, &body].concat();
    segment.extend(frame);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // Append, truncate, purge, drop, set, clear, carry and base records, in three batches.
    let commands: [[u8; 5]; 15] = [
        [1, 1, 1, 0, 4],
        [1, 1, 2, 0, 0],
        [1, 1, 3, 0, 9],
        [END_BATCH, 0, 0, 0, 0],
        [2, 1, 3, 0, 0],
        [3, 1, 1, 0, 0],
        [1, 2, 5, 0, 1],
        [4, 2, 0, 0, 0],
        [END_BATCH, 0, 0, 0, 0],
        [5, 1, 0, 0, 8],
        [6, 1, 0, 0, 0],
        [7, 3, 8, 0, 2],
        [8, 3, 7, 0, 0],
        [END_BATCH, 0, 0, 0, 0],
        [OVERWRITE, 0, 0x80, 1, 1],
    ];
    vec![commands.concat()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carry_may_change_the_size_of_an_entry() {
        let (append, carry, truncate) = ([1, 1, 1, 0, 0], [7, 1, 2, 0, 200], [2, 1, 2, 0, 0]);
        let second = [1, 1, 2, 0, 0];
        assert!(run(&[append, second, carry, truncate, [END_BATCH, 0, 0, 0, 0]].concat()));
    }
}
