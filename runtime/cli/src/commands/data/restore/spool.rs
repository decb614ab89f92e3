//! Groups rows by shard in a temporary file, with bounded memory.
//!
//! The file has no name, so it disappears with the process, even after a crash. It consists of chunks, each
//! with rows of one shard. A chunk starts with the offset and length of the shard's previous chunk (8 bytes
//! each, big-endian).

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Context;
use bytes::{Buf, Bytes};
use shardloom_backup::files::RowSink;
use shardloom_protocol::shard_file::{StateRow, decode_rows, encode_rows};

/// Bytes of rows that are buffered for all shards together. With 1,024 shards, a chunk has about 16 KiB.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// The location of a chunk. A length of 0 means that there is none.
#[derive(Clone, Copy, Default)]
struct ChunkLocation {
    offset: u64,
    bytes: u64,
}

#[derive(Clone, Default)]
struct ShardChunks {
    buffer: Vec<u8>,
    last: ChunkLocation,
}

/// The rows of all shards.
pub(crate) struct Spool {
    file: File,
    /// The explanation of a failed write.
    write_error: String,
    file_bytes: u64,
    buffered_bytes: usize,
    shards: Vec<ShardChunks>,
}

impl Spool {
    /// Creates the file in the system's temporary directory.
    pub(crate) fn create(shard_count: u32) -> anyhow::Result<Spool> {
        let advice = "set TMPDIR to a directory with room for a copy of the backup";
        Spool::create_in(&tempfile::env::temp_dir(), shard_count, advice)
    }

    /// Creates the file on the file system of `directory`. Write errors include `advice`.
    pub(crate) fn create_in(directory: &Path, shard_count: u32, advice: &str) -> anyhow::Result<Spool> {
        let write_error = format!("cannot write a temporary file in {}; {advice}", directory.display());
        let file = tempfile::tempfile_in(directory).with_context(|| write_error.clone())?;
        let shards = vec![ShardChunks::default(); shard_count as usize];
        Ok(Spool { file, write_error, file_bytes: 0, buffered_bytes: 0, shards })
    }

    pub(crate) fn push(&mut self, shard: u32, row: &StateRow) -> anyhow::Result<()> {
        let bytes = encode_rows([row])?;
        self.shards[shard as usize].buffer.extend_from_slice(&bytes);
        self.buffered_bytes += bytes.len();
        if self.buffered_bytes >= BUFFERED_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Makes the buffered rows visible to [`Spool::read`].
    pub(crate) fn flush(&mut self) -> anyhow::Result<()> {
        for shard in self.shards.iter_mut().filter(|shard| !shard.buffer.is_empty()) {
            let (previous, rows) = (shard.last, std::mem::take(&mut shard.buffer));
            let chunk = [&previous.offset.to_be_bytes()[..], &previous.bytes.to_be_bytes(), &rows].concat();
            self.file.write_all(&chunk).with_context(|| self.write_error.clone())?;
            shard.last = ChunkLocation { offset: self.file_bytes, bytes: chunk.len() as u64 };
            self.file_bytes += shard.last.bytes;
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    /// Passes the rows of a shard to `sink`, the newest chunk first.
    pub(crate) fn read(&self, shard: u32, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        let mut next = self.shards[shard as usize].last;
        while next.bytes > 0 {
            let mut chunk = vec![0; next.bytes as usize];
            self.file.read_exact_at(&mut chunk, next.offset).context("cannot read the temporary file")?;
            let mut chunk = Bytes::from(chunk);
            next = ChunkLocation { offset: chunk.get_u64(), bytes: chunk.get_u64() };
            decode_rows(chunk)?.into_iter().try_for_each(&mut *sink)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_each_row_to_its_shard() {
        let row = |number: u8| StateRow::new("w", &[number], vec![number; 1 << 20].into());
        let mut spool = Spool::create(4).unwrap();
        for number in 0..40 {
            spool.push(u32::from(number % 3), &row(number)).unwrap();
            assert!(spool.shards.iter().map(|shard| shard.buffer.len()).sum::<usize>() < BUFFERED_BYTES_MAX);
        }
        spool.flush().unwrap();
        for shard in 0..4 {
            let mut rows = Vec::new();
            let mut collect = |row| {
                rows.push(row);
                Ok(())
            };
            spool.read(u32::from(shard), &mut collect).unwrap();
            rows.sort_by_key(|row: &StateRow| row.key.clone());
            assert!(rows.into_iter().eq((0..40).filter(|number| number % 3 == shard).map(row)));
        }
    }
}
