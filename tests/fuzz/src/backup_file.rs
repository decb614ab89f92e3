//! The shard files of a backup. The result does not depend on how the bytes are split into reads, and an
//! accepted file encodes to the same bytes.

use bytes::Bytes;
use shardloom_protocol::shard_file::{
    ShardFileDecoder, ShardFileEncoder, ShardFileHeader, ShardFilePart, StateRow, decode_rows, encode_rows,
};
use shardloom_sharding::ids::{Epoch, Position, ShardId, Tail};

/// The input is a file without its checksum, which a fuzzer could not guess.
pub(crate) fn run(input: &[u8]) -> bool {
    if let Ok(rows) = decode_rows(Bytes::copy_from_slice(input)) {
        assert_eq!(encode_rows(&rows).as_deref(), Ok(input));
    }
    let file = [input, &crc32fast::hash(input).to_le_bytes()].concat();
    let decoded = decode(&file, file.len());
    assert_eq!(decode(&file, 3), decoded);
    let Some((header, rows)) = decoded else { return false };
    for row in &rows {
        if let Ok((workload, key)) = row.split_key() {
            assert_eq!(StateRow::new(workload, &key, row.value.clone()), *row);
        }
    }
    assert_eq!(encode(&header, &rows), file);
    true
}

fn decode(file: &[u8], read_bytes: usize) -> Option<(ShardFileHeader, Vec<StateRow>)> {
    let (mut decoder, mut header, mut rows) = (ShardFileDecoder::default(), None, Vec::new());
    for piece in file.chunks(read_bytes) {
        decoder.feed(piece);
        while let Some(part) = decoder.next_part().ok()? {
            match part {
                ShardFilePart::Header(file_header) => header = Some(file_header),
                ShardFilePart::Row(row) => rows.push(row),
                ShardFilePart::End(count) => assert_eq!(count, rows.len() as u64),
            }
        }
    }
    header.filter(|_| decoder.is_complete()).map(|header| (header, rows))
}

fn encode(header: &ShardFileHeader, rows: &[StateRow]) -> Vec<u8> {
    let mut encoder = ShardFileEncoder::default();
    [encoder.header(header), encoder.rows(rows).expect("the rows fit"), encoder.finish()].concat()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let header = ShardFileHeader { shard: ShardId(3), tail: Tail { stamp: Epoch(7), position: Position(9) } };
    let rows = [StateRow::new("shop", b"a", "value".into()), StateRow::new("shop", b"b", Bytes::new())];
    let mut file = encode(&header, &rows);
    file.truncate(file.len() - size_of::<u32>());
    vec![file]
}
