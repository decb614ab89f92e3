//! Reduces a shard's file to the rows of some workloads, while it is downloaded.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::mem;

use bytes::Bytes;
use shardloom_protocol::shard_file::{ShardFileDecoder, ShardFileEncoder, ShardFileError, ShardFilePart};

/// The workloads that a backup holds, or `None` for all.
pub(crate) type WorkloadSelection<'a> = Option<&'a BTreeSet<String>>;

pub(super) fn is_selected(selection: WorkloadSelection<'_>, workload: &str) -> bool {
    selection.is_none_or(|names| names.contains(workload))
}

/// A writer that receives a shard file, and writes a valid one with the selected rows.
pub(super) struct RowFilter<'a, W> {
    output: W,
    selection: WorkloadSelection<'a>,
    decoder: ShardFileDecoder,
    encoder: ShardFileEncoder,
}

impl<'a, W: Write> RowFilter<'a, W> {
    pub(super) fn new(output: W, selection: WorkloadSelection<'a>) -> Self {
        Self { output, selection, decoder: ShardFileDecoder::default(), encoder: ShardFileEncoder::default() }
    }

    fn filter(&mut self, bytes: &[u8]) -> Result<Vec<u8>, ShardFileError> {
        self.decoder.feed(bytes);
        let mut filtered = Vec::new();
        while let Some(part) = self.decoder.next_part()? {
            filtered.extend_from_slice(&match part {
                ShardFilePart::Header(header) => self.encoder.header(&header),
                ShardFilePart::Row(row) if is_selected(self.selection, row.split_key()?.0) => {
                    self.encoder.rows(&[row])?
                }
                ShardFilePart::Row(_) => Bytes::new(),
                ShardFilePart::End(_) => mem::take(&mut self.encoder).finish(),
            });
        }
        Ok(filtered)
    }
}

impl<W: Write> Write for RowFilter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.selection.is_none() {
            return self.output.write(bytes);
        }
        let filtered = self.filter(bytes).map_err(io::Error::other)?;
        self.output.write_all(&filtered)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::shard_file::{ShardFileHeader, StateRow};
    use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};

    use super::*;

    fn file(workloads: &[&str]) -> Vec<u8> {
        let rows = Vec::from_iter(workloads.iter().map(|name| StateRow::new(name, b"key", "value".into())));
        let header =
            ShardFileHeader { shard: ShardId(3), tail: Tail { stamp: Epoch(1), position: Position(9) } };
        let mut encoder = ShardFileEncoder::default();
        [encoder.header(&header), encoder.rows(&rows).unwrap(), encoder.finish()].concat()
    }

    #[test]
    fn keeps_selected_rows_for_any_chunk_size() {
        let input = file(&["cart", "cart@pr", "carts", "shop"]);
        let selection = BTreeSet::from(["cart", "shop"].map(str::to_owned));
        for size in 1..=input.len() {
            let mut output = Vec::new();
            let mut filter = RowFilter::new(&mut output, Some(&selection));
            input.chunks(size).for_each(|chunk| filter.write_all(chunk).unwrap());
            assert_eq!(output, file(&["cart", "shop"]), "chunks of {size}");
        }
    }
}
